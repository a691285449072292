package kafkadiff

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// settled returns the settings of a partition from which Kafka is certain to remove what they allow, or nil. An open
// transaction holds compaction back, and a record from the future holds back both retention and the next segment.
func (s *session) settled(at place) settings {
	t, p := s.topics[at.topic], s.partition(at)
	if t == nil || len(p.records) == 0 || slices.ContainsFunc(p.records, func(r *record) bool { return r.open() || r.timestamp > s.now }) {
		return nil
	}
	return t.settings
}

// roll appends a record in a new segment of a topic whose segment.ms is brief. It returns nil if that is refused.
func (s *session) roll(at place, after int64) *record {
	p := s.partition(at)
	wait.For(s.ctx, time.Duration(after+s.topics[at.topic].settings.limit("segment.ms")+2)*time.Millisecond)
	before := len(p.records)
	s.now = time.Now().UnixMilli()
	if s.produce(Step{"produce", "at=" + at.String(), "records=roll:v"}); len(p.records) == before {
		return nil
	}
	return p.records[before]
}

// awaitRetention waits until a brief retention.ms has removed everything, or a tiny retention.bytes a full segment: at.
func (s *session) awaitRetention(step Step) {
	at := placeOf(step)
	c, end := s.settled(at), int64(0)
	switch {
	case !c.deletes():
	case c.limit("retention.ms") < brief:
		end = s.askOffset(step, latest).Offset
	case c.limit("retention.bytes") <= 1 && c.limit("segment.bytes") <= 1<<20:
		old := s.askOffset(step, latest).Offset
		for range 3 { // the last batch begins a segment, whether one is closed before or after it is full
			s.produce(Step{"produce", "at=" + at.String(), "size=600000"})
		}
		if s.askOffset(step, latest).Offset == old+3 {
			end = old
		}
	}
	s.until("retention", func() bool { return end == 0 || s.start(at) >= end })
	s.note("Retention.Start", end)
}

// awaitCompaction closes the active segment, and waits until everything that Kafka would remove is gone: at. The records
// that close segments have one key, so the loss of one shows that the cleaner has passed it.
func (s *session) awaitCompaction(step Step) {
	at := placeOf(step)
	c, p := s.settled(at), s.partition(at)
	eager := c["min.cleanable.dirty.ratio"] == "0.0" || c["min.cleanable.dirty.ratio"] == "0"
	if !c.compacts() || !eager || c.limit("segment.ms") >= brief || c.limit("min.compaction.lag.ms") >= brief {
		return
	}
	await := func(event string, gone func(*record) bool) {
		s.until(event, func() bool {
			r := s.read(step, p.deleted)
			return !slices.ContainsFunc(p.records, func(old *record) bool { return gone(old) && r.has(old.offset) })
		})
	}
	for range 3 {
		if s.roll(at, 0) == nil {
			return
		}
	}
	await("compaction", func(r *record) bool { return r.cleanable && (r.aborted() || p.superseded(r)) })
	// Kafka removes a tombstone in a later pass, which needs another closed segment.
	if !p.lastingDeletes && s.roll(at, c.limit("delete.retention.ms")) != nil {
		await("the removal of tombstones", func(r *record) bool { return r.tombstone || p.superseded(r) })
	}
	s.fetch(step)
}
