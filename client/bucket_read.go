package client

import (
	"bytes"
	"container/heap"
	"context"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Entry is the value of a key at one revision.
type Entry struct {
	Key       string
	Value     []byte
	Revision  Revision
	Time      time.Time // when the value was written, by the leader's clock
	ExpiresAt time.Time // when its time to live ends, by the leader's clock; zero if it has none
	InSession bool      // the key is bound to a session, and is deleted when that ends
}

func entryOf(e *wire.KeyEntry) *Entry {
	out := &Entry{Key: string(e.Key), Value: e.Value, Revision: e.Revision, Time: time.UnixMilli(int64(e.AppendTime)), InSession: e.Lease != 0}
	if e.ExpiresAt != 0 && e.ExpiresAt-e.AppendTime < attr.MaxTTLMillis {
		out.ExpiresAt = time.UnixMilli(int64(e.ExpiresAt))
	}
	return out
}

// Consistency says which replica answers a read.
type Consistency uint8

const (
	// Linearizable reads see every write that had completed when they began. The partition's leader answers after it has
	// confirmed with a majority that it still leads. This is the default.
	Linearizable Consistency = iota
	// Nearest reads are answered by a replica in the client's zone, or else by the one with the lowest round-trip time.
	// They work without a majority, and may miss recent writes of other clients. They never return a state older than
	// one that this client has read or written.
	Nearest
)

// ReadOption configures a read or, if it is passed to [Client.Bucket], all reads of a bucket.
type ReadOption func(*readConfig)

type readConfig struct {
	consistency Consistency
	from        string
}

// WithConsistency sets which replica answers.
func WithConsistency(c Consistency) ReadOption { return func(r *readConfig) { r.consistency = c } }

// ListFrom makes [Bucket.Keys] or [Bucket.Objects] omit the keys or names that sort before first, so that a listing can
// continue where an earlier one stopped. Other reads ignore it.
func ListFrom(first string) ReadOption { return func(r *readConfig) { r.from = first } }

func (c readConfig) with(opts []ReadOption) readConfig {
	if len(opts) == 0 {
		return c // without an allocation
	}
	changed := c
	for _, o := range opts {
		o(&changed)
	}
	return changed
}

// Get returns the value of a key, or [ErrKeyNotFound].
func (b *Bucket) Get(ctx context.Context, key string, opts ...ReadOption) (*Entry, error) {
	if err := checkKey(key); err != nil {
		return nil, b.keyError("get", key, err)
	}
	e, err := b.get(ctx, b.partitionOf(key), key, b.reads.with(opts).consistency)
	if err != nil {
		return nil, b.keyError("get", key, err)
	}
	return e, nil
}

// get reads any key, even a reserved one, from a given partition.
func (b *Bucket) get(ctx context.Context, p protocol.Partition, key string, c Consistency) (*Entry, error) {
	resp, err := b.read(ctx, p, c, wire.KeyRequest{Op: wire.KeyGet, Key: []byte(key)})
	switch {
	case err != nil:
		return nil, err
	case len(resp.Entries) == 0:
		return nil, ErrKeyNotFound
	}
	return entryOf(&resp.Entries[0]), nil
}

func (b *Bucket) read(ctx context.Context, p protocol.Partition, c Consistency, req wire.KeyRequest) (*wire.KeyResponse, error) {
	use := leaderReads
	if c == Nearest {
		use, req.MinRevision = nearestReads, Revision(b.seen[p].Load())
	}
	resp, err := b.keyStream(p, use).call(ctx, req)
	if err == nil {
		b.observe(p, resp.Revision)
	}
	return resp, err
}

// Keys returns an iterator over the keys that begin with prefix and have a value, in bytewise order. It omits the keys
// under which objects are stored, and stops after yielding an error.
//
// Keys are fetched in pages as the loop advances, so the result is not a snapshot. A key that exists during the whole
// loop appears exactly once, and one that is created or deleted meanwhile may or may not appear.
func (b *Bucket) Keys(ctx context.Context, prefix string, opts ...ReadOption) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for key, err := range b.list(ctx, prefix, b.reads.with(opts), false) {
			if err != nil {
				err = b.keyError("list", prefix, err)
			}
			if !yield(key, err) {
				return
			}
		}
	}
}

// A listing holds one page of each partition. The pages share listKeys keys, but each may have at least minPageKeys.
const (
	listKeys    = 4096
	minPageKeys = 16
)

// list merges the keys of all partitions. It includes the reserved keys only if asked to.
func (b *Bucket) list(ctx context.Context, prefix string, c readConfig, reserved bool) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for _, key := range [...]string{prefix, c.from} {
			if len(key) > protocol.MaxKeyBytes {
				yield("", errKeyTooLong(key))
				return
			}
		}
		next := func(page *keyPage) error { return b.nextPage(ctx, page, prefix, c.consistency, reserved) }
		pages, err := b.firstPages(c.from, next)
		for heap.Init(&pages); err == nil && len(pages) > 0; {
			page := pages[0]
			if !yield(string(page.entries[0].Key), nil) {
				return
			}
			page.entries = page.entries[1:]
			if err = next(page); len(page.entries) == 0 {
				heap.Pop(&pages)
			} else {
				heap.Fix(&pages, 0)
			}
		}
		if err != nil {
			yield("", err)
		}
	}
}

// firstPages fills a page for every partition concurrently, and returns those that have keys.
func (b *Bucket) firstPages(from string, fill func(*keyPage) error) (keyPages, error) {
	all, errs := make([]keyPage, b.partitions()), make([]error, b.partitions())
	var wg sync.WaitGroup
	for i := range all {
		all[i] = keyPage{partition: protocol.Partition(i), from: []byte(from), more: true}
		wg.Go(func() { errs[i] = fill(&all[i]) })
	}
	wg.Wait()
	var pages keyPages
	for i := range all {
		if errs[i] != nil {
			return nil, errs[i]
		}
		if len(all[i].entries) > 0 {
			pages = append(pages, &all[i])
		}
	}
	return pages, nil
}

// nextPage refills an empty page, unless its partition has no more keys.
func (b *Bucket) nextPage(ctx context.Context, page *keyPage, prefix string, c Consistency, reserved bool) error {
	for len(page.entries) == 0 && page.more {
		resp, err := b.read(ctx, page.partition, c, wire.KeyRequest{
			Op: wire.KeyList, Key: []byte(prefix), From: page.from, Limit: uint32(max(listKeys/b.partitions(), minPageKeys)),
		})
		if err != nil {
			return err
		}
		page.entries, page.from, page.more = resp.Entries, resp.Resume, resp.More
		if reserved {
			continue
		}
		page.entries = slices.DeleteFunc(page.entries, func(e wire.KeyEntry) bool { return reservedPrefix(string(e.Key)) != "" })
		if hidden := reservedPrefix(string(page.from)); hidden != "" {
			page.from = []byte(strings.TrimSuffix(hidden, "/") + "0") // "0" follows "/", so this skips the whole range
		}
	}
	return nil
}

// keyPage holds the next keys of one partition.
type keyPage struct {
	partition protocol.Partition
	entries   []wire.KeyEntry
	from      []byte // where the following page begins
	more      bool
}

// keyPages is a heap of pages that are not empty, ordered by their first keys.
type keyPages []*keyPage

func (h *keyPages) Len() int      { return len(*h) }
func (h *keyPages) Swap(i, j int) { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *keyPages) Push(x any)    { *h = append(*h, x.(*keyPage)) }

func (h *keyPages) Less(i, j int) bool {
	return bytes.Compare((*h)[i].entries[0].Key, (*h)[j].entries[0].Key) < 0
}

func (h *keyPages) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
