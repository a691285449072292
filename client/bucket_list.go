package client

import (
	"bytes"
	"cmp"
	"container/heap"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ErrSnapshotLost means that [Bucket.Entries] cannot continue, because the broker no longer holds its snapshot and the
// partition has changed. List again, or continue from a newer snapshot with [ListFrom].
var ErrSnapshotLost = errors.New("the listing has lost its snapshot through a failover, a reconnect or a broker's limit")

// Entries returns an iterator over the keys that begin with prefix, with their values, in bytewise order. It omits the
// keys under which objects are stored, and stops after yielding an error.
//
// The entries of each partition come from one snapshot, which is taken before the first entry is yielded and does not
// hold up writers. They are fetched in pages as the loop advances. A snapshot lasts for an hour, or until none of its
// pages has been fetched for five minutes; see [ErrSnapshotLost].
func (b *Bucket) Entries(ctx context.Context, prefix string, opts ...ReadOption) iter.Seq2[*Entry, error] {
	return func(yield func(*Entry, error) bool) {
		l := listing{b: b, prefix: prefix, readConfig: b.reads.with(opts), values: true}
		if err := l.run(ctx, func(e *wire.KeyEntry) bool { return yield(entryOf(e), nil) }); err != nil {
			yield(nil, b.keyError("list", prefix, err))
		}
	}
}

// Keys is like [Bucket.Entries] without the values, except that it continues from a newer snapshot if it loses one. A key
// that exists during the whole loop still appears exactly once.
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

// list yields the keys of all partitions. It includes the reserved keys only if asked to.
func (b *Bucket) list(ctx context.Context, prefix string, c readConfig, reserved bool) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		l := listing{b: b, prefix: prefix, readConfig: c, reserved: reserved}
		if err := l.run(ctx, func(e *wire.KeyEntry) bool { return yield(string(e.Key), nil) }); err != nil {
			yield("", err)
		}
	}
}

// A listing holds one page of each partition. The pages share listKeys keys, but each may have at least minPageKeys.
const (
	listKeys    = 4096
	minPageKeys = 16
)

// listing merges the pages of all partitions.
type listing struct {
	readConfig
	b        *Bucket
	prefix   string
	values   bool
	reserved bool

	snapshot  uint64
	scattered bool      // see Bucket.scattered
	pages     []keyPage // by partition
}

// run visits each key once, in order, until visit returns false.
func (l *listing) run(ctx context.Context, visit func(*wire.KeyEntry) bool) error {
	for _, key := range [...]string{l.prefix, l.from} {
		if len(key) > protocol.MaxKeyBytes {
			return errKeyTooLong(key)
		}
	}
	l.snapshot, l.scattered, l.pages = l.b.lastSnapshot.Add(1), l.b.scattered(), make([]keyPage, l.b.partitions())
	defer l.release()
	err := eachPartition(len(l.pages), func(p protocol.Partition) error {
		l.pages[p] = keyPage{partition: p, from: []byte(l.from), more: true}
		return l.fill(ctx, &l.pages[p])
	})
	var pages keyPages
	for i := range l.pages {
		if len(l.pages[i].entries) > 0 {
			heap.Push(&pages, &l.pages[i])
		}
	}
	for err == nil && len(pages) > 0 {
		best := l.choose(pages, 0, pages[0].first())
		if !best.Deleted && !visit(best.KeyEntry) {
			break
		}
		for err == nil && len(pages) > 0 && bytes.Equal(pages[0].first().Key, best.Key) {
			page := pages[0]
			page.entries = page.entries[1:]
			if err = l.fill(ctx, page); len(page.entries) == 0 {
				heap.Pop(&pages)
			} else {
				heap.Fix(&pages, 0)
			}
		}
	}
	return err
}

// choose returns the copy of the lowest key that a get would return, among best and the heap below its element i.
func (l *listing) choose(pages keyPages, i int, best keyCopy) keyCopy {
	for child := 2*i + 1; child <= 2*i+2 && child < len(pages); child++ {
		if other := pages[child].first(); bytes.Equal(other.Key, best.Key) {
			if compareCopies(other, best, l.b.partitionOf(string(best.Key)), l.scattered) < 0 {
				best = other
			}
			best = l.choose(pages, child, best)
		}
	}
	return best
}

// fill refills an empty page, unless its partition has no more keys.
func (l *listing) fill(ctx context.Context, page *keyPage) error {
	for len(page.entries) == 0 && page.more {
		resp, err := l.b.read(ctx, page.partition, l.consistency, wire.KeyRequest{
			Op: wire.KeyList, Key: []byte(l.prefix), From: page.from, Limit: uint32(max(listKeys/len(l.pages), minPageKeys)),
			Snapshot: l.snapshot, Values: l.values, Tombstones: l.scattered,
		})
		if err != nil {
			return err
		}
		page.held, page.revision = resp.More && resp.Snapshots, cmp.Or(page.revision, resp.Revision)
		switch {
		case l.values && !resp.Snapshots:
			return protocol.Errorf(protocol.CodeUnsupported, "a broker cannot list keys with their values: upgrade all brokers")
		case l.values && resp.Revision != page.revision:
			return fmt.Errorf("partition %d: %w", page.partition, ErrSnapshotLost)
		}
		page.entries, page.from, page.more = resp.Entries, resp.Resume, resp.More
		if l.reserved {
			continue
		}
		page.entries = slices.DeleteFunc(page.entries, func(e wire.KeyEntry) bool { return reservedPrefix(string(e.Key)) != "" })
		if hidden := reservedPrefix(string(page.from)); hidden != "" {
			page.from = []byte(strings.TrimSuffix(hidden, "/") + "0") // "0" follows "/", so this skips the whole range
		}
	}
	return nil
}

// release gives up the snapshots of a listing that has ended early, without waiting for the brokers.
func (l *listing) release() {
	for _, page := range l.pages {
		if page.held {
			l.b.spawn(func() {
				ctx, cancel := context.WithTimeout(l.b.ctx, ackTimeout)
				defer cancel()
				// If this fails, the snapshot ends with its stream, or expires.
				_, _ = l.b.read(ctx, page.partition, l.consistency, wire.KeyRequest{Op: wire.KeyList, Snapshot: l.snapshot, Release: true})
			})
		}
	}
}

// keyPage holds the next keys of one partition.
type keyPage struct {
	partition protocol.Partition
	entries   []wire.KeyEntry
	from      []byte // where the following page begins
	more      bool
	revision  Revision // of the snapshot
	held      bool     // a broker may hold the snapshot
}

func (p *keyPage) first() keyCopy { return keyCopy{&p.entries[0], p.partition} }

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
