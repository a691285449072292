package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// WatchKind identifies what a [WatchEvent] reports.
type WatchKind uint8

// The kinds of watch events.
const (
	// WatchPut reports a key's current or new value.
	WatchPut WatchKind = 1
	// WatchDelete reports that a key has no value any more. The watcher may never have seen the key.
	WatchDelete WatchKind = 2
	// WatchCaughtUp follows the current values of all partitions. From here on, a cache of the events is complete.
	WatchCaughtUp WatchKind = 3
	// WatchReset means that deletions may have been missed, because the watcher fell behind by more than the bucket's
	// tombstone retention, or because a partition lost records. Discard everything that earlier events reported. The
	// current values follow, and then WatchCaughtUp.
	WatchReset WatchKind = 4
)

// String returns the kind's name.
func (k WatchKind) String() string {
	switch k {
	case WatchPut:
		return "put"
	case WatchDelete:
		return "delete"
	case WatchCaughtUp:
		return "caught-up"
	case WatchReset:
		return "reset"
	}
	return fmt.Sprintf("watch(%d)", uint8(k))
}

// WatchEvent is one event of a [Watcher].
type WatchEvent struct {
	Kind WatchKind
	// Entry is set for WatchPut and WatchDelete. Its ExpiresAt is set only if the write had its own time to live.
	Entry
	// DeletedBy says why the brokers deleted the key: "ttl", "lease" (its session ended) or "owner" (its object was
	// replaced or deleted). It is empty if a client deleted the key.
	DeletedBy string
}

type watchOption func(*consumeConfig)

func (o watchOption) applyWatch(c *consumeConfig) { o(c) }

// ChangesOnly makes a watcher skip the current values and [WatchCaughtUp]. It reports every change made after
// [Bucket.Watch] returns. After a [WatchReset], it does report the current values.
func ChangesOnly() WatchOption { return watchOption(func(c *consumeConfig) { c.start = Latest() }) }

// Watcher follows the keys of a bucket. Events are in order only if a single goroutine receives them.
type Watcher struct {
	b *Bucket
	r *Reader
}

// Watch reports the current value of each key, then [WatchCaughtUp], and then every change and deletion. It continues
// without a gap or a repeat through reconnects and leader changes. The events of one key are in order. A watcher that
// falls behind by more than the bucket's compaction lag may skip values that have been superseded, but never the last
// one. This loop keeps a cache correct:
//
//	for e, err := range w.Events(ctx) {
//		if err != nil {
//			return err
//		}
//		switch e.Kind {
//		case client.WatchPut:
//			cache[e.Key] = e.Value
//		case client.WatchDelete:
//			delete(cache, e.Key)
//		case client.WatchReset:
//			clear(cache)
//		}
//	}
//
// [WithKeys] narrows a watch. Keys that begin with "$", such as those that store objects, are reported only if a filter
// begins with "$" too. If all filters are exact keys, only their partitions are opened. The nearest replica serves the
// watch with [FromNearestReplica], or if the bucket was opened for [Nearest] reads.
//
// Unless [ChangesOnly] is given, Watch does not wait for the brokers, and Next returns their refusals. Closing the
// bucket closes the watcher.
func (b *Bucket) Watch(ctx context.Context, opts ...WatchOption) (*Watcher, error) {
	r, err := b.c.openReader(ctx, b.name, b.watchConfig(opts))
	if err != nil {
		return nil, fmt.Errorf("trunkline: watch bucket %q: %w", b.name, err)
	}
	closeWithBucket := func() {
		select {
		case <-b.ctx.Done():
			_ = r.Close(b.ctx) // a reader has nothing to commit
		case <-r.s.ctx.Done():
		}
	}
	switch {
	case r.s.topicID != b.topicID:
		err = protocol.Errorf(protocol.CodeTopicNotFound, "bucket %q was deleted", b.name)
	case !b.spawn(closeWithBucket):
		err = ErrClosed
	default:
		return &Watcher{b: b, r: r}, nil
	}
	return nil, errors.Join(err, r.Close(ctx))
}

func (b *Bucket) watchConfig(opts []WatchOption) consumeConfig {
	cfg := defaultConsume()
	cfg.start, cfg.watch, cfg.nearest = LatestPerKey(), true, b.reads.consistency == Nearest
	cfg.floor = func(p protocol.Partition) protocol.Offset {
		if int(p) >= b.partitions() { // the name has been reused
			return 0
		}
		return protocol.Offset(b.seen[p].Load())
	}
	for _, o := range opts {
		o.applyWatch(&cfg)
	}
	if !cfg.filtered {
		cfg.filters = []wire.KeyFilter{{Kind: wire.FilterPrefix}}
	}
	exact := !b.producer.longKeys && !b.scattered() // under log compaction, a key may be in any partition
	for i, f := range cfg.filters {
		if f.Kind == wire.FilterPrefix && len(f.Text) == 0 {
			cfg.filters[i] = wire.KeyFilter{Kind: wire.FilterPattern, Text: []byte("#")} // which omits the reserved keys
		}
		// Chunks are stored with their object, and not where their keys belong.
		exact = exact && f.Kind == wire.FilterExact && !strings.HasPrefix(string(f.Text), chunkKeyPrefix)
		if exact {
			cfg.partitions = append(cfg.partitions, b.partitionOf(string(f.Text)))
		}
	}
	if !exact {
		cfg.partitions = nil
	}
	slices.Sort(cfg.partitions)
	cfg.partitions = slices.Compact(cfg.partitions)
	return cfg
}

// Next returns the next event. It blocks until there is one, ctx is done, the watcher is closed ([ErrClosed]), or it
// fails permanently (for example with [ErrTopicNotFound] or [ErrForbidden]).
func (w *Watcher) Next(ctx context.Context) (*WatchEvent, error) {
	m, err := w.r.s.next(ctx)
	switch {
	case errors.Is(err, errCaughtUp):
		return &WatchEvent{Kind: WatchCaughtUp}, nil
	case errors.Is(err, errReset):
		return &WatchEvent{Kind: WatchReset}, nil
	case err != nil:
		return nil, err
	}
	e := &WatchEvent{Kind: WatchPut, Entry: Entry{Key: string(m.Key), Value: m.Value, Revision: Revision(m.Offset + 1), Time: m.AppendTime}}
	if m.Value == nil {
		e.Kind = WatchDelete
	}
	for _, h := range m.Headers {
		switch {
		case h.Key == attr.DeletedBy && e.Kind == WatchDelete:
			e.DeletedBy = string(h.Value)
		case h.Key == attr.TTL && e.Kind == WatchPut:
			if ms, err := strconv.ParseInt(string(h.Value), 10, 64); err == nil && ms < attr.MaxTTLMillis {
				e.ExpiresAt = e.Time.Add(time.Duration(ms) * time.Millisecond)
			}
		}
	}
	w.b.observe(m.Partition, e.Revision) // a read that the event prompts must not return an older value
	return e, nil
}

// Events returns an iterator that calls Next. It stops after yielding any error other than an [*UnreadableError]. When
// the watcher is closed, it stops without an error.
func (w *Watcher) Events(ctx context.Context) iter.Seq2[*WatchEvent, error] {
	return messages(ctx, w.Next)
}

// Close closes the watcher.
func (w *Watcher) Close(ctx context.Context) error { return w.r.Close(ctx) }
