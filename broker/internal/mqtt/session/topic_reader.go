package session

import (
	"slices"
	"sync/atomic"

	"github.com/trunkline/trunkline/broker/internal/mqtt/fanout"
	"github.com/trunkline/trunkline/protocol"
)

// topicReader is the session's place in one topic, and the sink of its fanout reader.
type topicReader struct {
	s      *Session
	name   string
	id     protocol.TopicID
	reader atomic.Pointer[fanout.Reader] // nil until it is open

	// Session.mu guards these fields.
	partitions []partitionProgress
	targets    int
}

type partitionProgress struct {
	next   protocol.Offset // every matching record below it has left the queue
	queued int
}

// progress returns the progress in a partition, which may be new; Session.mu is held.
func (t *topicReader) progress(p protocol.Partition) *partitionProgress {
	if missing := int(p) + 1 - len(t.partitions); missing > 0 {
		t.partitions = append(t.partitions, make([]partitionProgress, missing)...)
	}
	return &t.partitions[p]
}

// topicStart has the filters to add to a topic, and where its reader begins if it is not open yet.
type topicStart struct {
	topic   *topicReader
	from    []protocol.Offset
	filters []*fanout.Filter
}

// bind makes targets share the session's reader of their topic. If the session has none, it begins at from; mu is held.
func (s *Session) bind(targets []*target, from func(*target) []protocol.Offset) (starts []topicStart) {
	for _, t := range targets {
		if i := slices.IndexFunc(s.topics, func(have *topicReader) bool { return have.id == t.topic.id }); i >= 0 {
			t.topic = s.topics[i]
		} else {
			t.topic.s, s.topics = s, append(slices.Clip(s.topics), t.topic)
			for _, offset := range from(t) {
				t.topic.partitions = append(t.topic.partitions, partitionProgress{next: offset})
			}
		}
		i := slices.IndexFunc(starts, func(start topicStart) bool { return start.topic == t.topic })
		if i < 0 {
			i, starts = len(starts), append(starts, topicStart{topic: t.topic, from: from(t)})
		}
		t.topic.targets++
		t.filter.Owner, starts[i].filters = t, append(starts[i].filters, &t.filter)
	}
	return starts
}

// startTargets does the part of bind that needs the hub, without the session's lock.
func (s *Session) startTargets(starts []topicStart) {
	for _, start := range starts {
		r := start.topic.reader.Load()
		if r == nil {
			r = s.m.cfg.Hub.Open(start.topic.id, start.from, start.topic, start.filters...)
			start.topic.reader.Store(r)
			r.Resume() // Next may have missed the reader
			continue
		}
		for _, f := range start.filters {
			r.Add(f)
		}
	}
}

// stopTargets undoes bind and startTargets, or startMember.
func (s *Session) stopTargets(targets []*target) {
	for _, t := range targets {
		s.mu.Lock()
		if t.sub.Group != "" {
			if t.member != nil {
				t.member.drain()
			}
			s.mu.Unlock()
			continue
		}
		t.topic.targets--
		last := t.topic.targets == 0
		if t.stopped, t.retained = true, nil; last {
			s.topics = slices.DeleteFunc(slices.Clone(s.topics), func(have *topicReader) bool { return have == t.topic })
		}
		s.mu.Unlock()
		if r := t.topic.reader.Load(); last {
			r.Close()
		} else {
			r.Remove(&t.filter)
		}
	}
}

// refreshPositions moves the session past the records that have matched none of its filters.
func (s *Session) refreshPositions() {
	s.mu.Lock()
	topics := s.topics
	s.mu.Unlock()
	var buffer [16]protocol.Offset
	for _, t := range topics {
		r := t.reader.Load()
		if r == nil {
			continue
		}
		offsets := r.Position(buffer[:0])
		s.mu.Lock()
		for i, offset := range offsets {
			if p := t.progress(protocol.Partition(i)); p.queued == 0 {
				p.next = max(p.next, offset)
			}
		}
		s.mu.Unlock()
	}
}

// Offer implements [fanout.Sink].
func (t *topicReader) Offer(m *fanout.Message, filters []*fanout.Filter) bool {
	s := t.s
	s.mu.Lock()
	defer s.mu.Unlock()
	limit := queueBytes
	if s.m.cfg.Hub.HeldBytes() > s.m.cfg.QueueBytes {
		limit = minQueueBytes
	}
	if s.closed || s.queue.len() > 0 && s.queuedBytes+m.Size > limit {
		s.refused, s.resumeAt = true, s.queuedBytes/2
		return false
	}
	q := queued{message: m, target: filters[0].Owner.(*target)}
	for _, f := range filters[1:] {
		q.others = append(q.others, f.Owner.(*target))
	}
	p := t.progress(m.Partition)
	if p.queued++; p.queued == 1 {
		p.next = m.Offset
	}
	m.Hold()
	s.queue.push(q)
	if s.queuedBytes += m.Size; s.queue.len() == 1 {
		s.conn.Wake()
	}
	return true
}

// Fail implements [fanout.Sink].
func (t *topicReader) Fail(err error) { t.s.conn.Evict(err) }
