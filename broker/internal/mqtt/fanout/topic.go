package fanout

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyscan"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	chunkBytes  = 256 << 10
	latestBytes = 64 << 10
	// pollMillis is how long a leader holds a read at the end of its log.
	pollMillis = 5000
	retryPause = time.Second
)

// topic is a topic that has readers.
type topic struct {
	hub  *Hub
	id   protocol.TopicID
	ctx  context.Context // ends with the last reader
	stop context.CancelFunc

	mu         sync.Mutex // guards the following, the partitions and the readers; held while sinks are called
	partitions []*partition
	readers    map[*Reader]struct{}
	opened     uint64
	matcher    keyfilter.Matcher[*Filter]
	stamp      uint64 // counts the records that were matched
	hits       []*Filter
}

// partition is what the readers of a topic share in one partition.
type partition struct {
	topic *topic
	id    protocol.TopicPartition

	head      protocol.Offset // the tail has delivered everything below it
	headKnown bool

	queue       []*Reader // with waiting cursors, the longest waiting first
	scanRuns    bool
	reads       uint64                     // counts the reads of the scans
	scanMatcher keyfilter.Matcher[*Filter] // has the filters of the scanning cursors, and perhaps others
}

func newTopic(h *Hub, id protocol.TopicID) *topic {
	t := &topic{hub: h, id: id, readers: map[*Reader]struct{}{}}
	t.ctx, t.stop = context.WithCancel(h.ctx)
	return t
}

func (t *topic) refresh() {
	info := t.hub.cfg.Topic(t.id)
	t.mu.Lock()
	defer t.mu.Unlock()
	if info == nil {
		for r := range t.readers {
			r.sink.Fail(errDeleted)
		}
		return
	}
	t.grow(len(info.Partitions))
}

// grow starts the partitions below n that are new, and gives every reader a cursor at their start; mu is held.
func (t *topic) grow(n int) {
	for i := len(t.partitions); i < n; i++ {
		p := &partition{topic: t, id: protocol.TopicPartition{Topic: t.id, Partition: protocol.Partition(i)}}
		t.partitions = append(t.partitions, p)
		for r := range t.readers {
			r.cursors = append(r.cursors, cursor{})
			p.schedule(r)
		}
		t.hub.wg.Go(p.tail)
	}
}

// tail delivers the new records of the partition to the live cursors.
func (p *partition) tail() {
	t := p.topic
	bounds := p.read(0, 0)
	if bounds == nil {
		return
	}
	next := bounds.End
	t.mu.Lock()
	p.head, p.headKnown = next, true
	p.startScan()
	t.mu.Unlock()
	for {
		page := p.read(next, chunkBytes)
		if page == nil {
			return
		}
		t.hub.decode(p.id, page.Batches, next, func(r *keyscan.Record) {
			t.mu.Lock()
			defer t.mu.Unlock()
			p.deliver(&t.matcher, live, r)
			p.head = r.Offset + 1
		})
		next = page.End
		t.mu.Lock()
		p.head = next
		t.mu.Unlock()
	}
}

// read returns the batches at an offset, with the offset after them as End. If maxBytes is 0, it returns the bounds of
// the partition. It returns nil once the topic has no readers.
func (p *partition) read(from protocol.Offset, maxBytes uint32, filters ...wire.KeyFilter) *wire.PartitionRecords {
	t := p.topic
	for logged := false; t.ctx.Err() == nil; logged = true {
		page, err := t.hub.cfg.Read(t.ctx, &wire.ReadPartition{
			Topic: t.id, Partition: p.id.Partition, From: from, MaxBytes: maxBytes, WaitMillis: pollMillis, Filters: filters,
		})
		if err == nil && maxBytes > 0 {
			if page.Skipped.Gaps().Count(from, page.Start) > 0 {
				t.hub.reportGap(p.id, from, page.Start)
			}
			page.End, err = endOf(page.Batches, max(from, page.Start))
		}
		if err == nil {
			return page
		}
		if wait.For(t.ctx, retryPause) && !logged && !errors.Is(err, protocol.ErrTopicNotFound) {
			t.hub.cfg.Log.Warn("cannot read a partition for sessions; retrying", "partition", p.id, "err", err)
		}
	}
	return nil
}

// deliver offers a record to the cursors in one state whose filters match it; topic.mu is held.
func (p *partition) deliver(m *keyfilter.Matcher[*Filter], state cursorState, r *keyscan.Record) {
	if attr.IsResent(r.Headers) {
		return
	}
	t, n, offset, overlap := p.topic, int(p.id.Partition), r.Offset, false
	t.stamp++
	m.Match(&r.Record, func(f *Filter) {
		if f.reader == nil {
			return
		}
		beforeStart := n < len(f.From) && offset < f.From[n]
		if beforeStart || f.isHistory(r) {
			return
		}
		if c := f.reader.cursors[n]; c.state == state && offset >= c.next {
			t.hits, overlap = append(t.hits, f), overlap || f.reader.matched == t.stamp
			f.reader.matched = t.stamp
		}
	})
	if len(t.hits) == 0 {
		return
	}
	if overlap {
		slices.SortFunc(t.hits, func(a, b *Filter) int { return cmp.Compare(a.reader.number, b.reader.number) })
	}
	message := t.hub.NewMessage(p.id, offset, r.Batch.AppendTime, &r.Record)
	for hits := t.hits; len(hits) > 0; {
		reader, count := hits[0].reader, 1
		for count < len(hits) && hits[count].reader == reader {
			count++
		}
		if reader.sink.Offer(message, hits[:count]) {
			reader.cursors[n].next = offset + 1
			reader.cursors[n].accepted++
		} else {
			reader.cursors[n] = cursor{next: offset, state: full, dense: true} // until a scan finds otherwise
		}
		hits = hits[count:]
	}
	clear(t.hits)
	t.hits = t.hits[:0]
}
