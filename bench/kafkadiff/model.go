package kafkadiff

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Times in milliseconds. A duration in a setting is either brief, and may end at any point of a sequence, or so long that
// it cannot end during one.
const (
	brief = 10_000
	hour  = 3_600_000
	day   = 24 * hour
)

// settings are those of a topic, as the broker reports them.
type settings map[string]string

// modelSettings are those that the model reads.
var modelSettings = []string{
	"cleanup.policy", "retention.ms", "retention.bytes", "segment.ms", "segment.bytes", "delete.retention.ms",
	"min.compaction.lag.ms", "max.compaction.lag.ms", "min.cleanable.dirty.ratio", "max.message.bytes", "compression.type",
}

// limit returns a setting in which a negative value means no limit.
func (c settings) limit(name string) int64 {
	if n, err := strconv.ParseInt(c[name], 10, 64); err == nil && n >= 0 {
		return n
	}
	return math.MaxInt64
}

func (c settings) deletes() bool  { return strings.Contains(c["cleanup.policy"], "delete") }
func (c settings) compacts() bool { return strings.Contains(c["cleanup.policy"], "compact") }

// topic records what a broker has acknowledged, and what Kafka's guarantees allow it to remove. Until it may remove
// something from a partition, the answers of both brokers must be equal. Afterwards each is checked against this model.
type topic struct {
	id         [16]byte
	settings   settings
	partitions []*partition
}

type partition struct {
	records []*record      // by offset
	writers map[int64]bool // by producer ID
	bytes   int64          // of all batches
	deleted int64          // DeleteRecords has removed the offsets below this one
	latest  int64          // the offset of the last batch or marker
	closed  int64          // offsets from this one on are in the active segment

	rolls          bool // an append may have closed a segment
	trims          bool // retention may have moved the start
	cleans         bool // compaction may have removed something
	lastingDeletes bool // a tombstone may have been given a long life
}

type record struct {
	offset, timestamp int64
	key               []byte
	logAppendTime     bool
	tombstone         bool
	text              string       // the key, the value and the headers
	transaction       *transaction // nil if there is none

	expirable bool // retention may have removed it
	cleanable bool // compaction may have seen it
	fleeting  bool // compaction may have removed it if it is a tombstone
}

type transaction struct {
	topics             []string
	committed, aborted bool
}

func (r *record) aborted() bool   { return r.transaction != nil && r.transaction.aborted }
func (r *record) committed() bool { return r.transaction == nil || r.transaction.committed }
func (r *record) open() bool      { return !r.aborted() && !r.committed() }

func newPartition() *partition { return &partition{writers: map[int64]bool{}} }

// partition returns an empty model if the partition does not exist.
func (s *session) partition(at place) *partition {
	if t := s.topics[at.topic]; t != nil && int(at.partition) < len(t.partitions) {
		return t.partitions[at.partition]
	}
	return newPartition()
}

func (p *partition) exact() bool { return !p.trims && !p.cleans }

// end returns the offset after the last record.
func (p *partition) end() int64 {
	if len(p.records) == 0 {
		return 0
	}
	return p.records[len(p.records)-1].offset + 1
}

func (p *partition) find(offset int64) *record {
	if i := slices.IndexFunc(p.records, func(r *record) bool { return r.offset == offset }); i >= 0 {
		return p.records[i]
	}
	return nil
}

func (p *partition) hasOpenRecords() bool { return slices.ContainsFunc(p.records, (*record).open) }

// appended notes that a batch or a marker may have closed the segment that holds the offsets below its own.
func (t *topic) appended(p *partition, offset, now int64) {
	c := t.settings
	p.rolls = p.rolls || c.limit("segment.ms") < brief || c.limit("max.compaction.lag.ms") < brief || p.bytes > c.limit("segment.bytes")/2 ||
		slices.ContainsFunc(p.records, func(r *record) bool { return r.timestamp < now-day/2 })
	if p.latest = max(p.latest, offset); p.rolls {
		p.closed = p.latest
	}
	t.loosen(now)
}

// loosen notes what the current settings allow the broker to remove. That stays allowed when they change.
func (t *topic) loosen(now int64) {
	c := t.settings
	old := func(r *record, setting string) bool { return now+hour/4-r.timestamp > c.limit(setting) }
	for _, p := range t.partitions {
		full := c.deletes() && c.limit("retention.bytes") < 2*p.bytes+1<<16 // markers and headers count too
		p.trims = p.trims || full || c.deletes() && c.limit("retention.ms") < brief
		p.cleans = p.cleans || c.compacts() && p.rolls
		p.lastingDeletes = p.lastingDeletes || p.cleans && c.limit("delete.retention.ms") >= brief
		for _, r := range p.records {
			if full || c.deletes() && old(r, "retention.ms") {
				r.expirable, p.trims = true, true
			}
			if c.compacts() && r.offset < p.closed && (c.limit("min.compaction.lag.ms") == 0 || old(r, "min.compaction.lag.ms")) {
				r.cleanable = true
			}
			r.fleeting = r.fleeting || r.cleanable && c.limit("delete.retention.ms") < brief
		}
	}
}

// superseded reports whether compaction may have seen a later committed record with the key of r.
func (p *partition) superseded(r *record) bool {
	return slices.ContainsFunc(p.records, func(later *record) bool {
		return later.offset > r.offset && later.cleanable && later.committed() && later.key != nil && bytes.Equal(later.key, r.key)
	})
}

// mayLack reports whether a partition that begins at start may have lost r.
func (p *partition) mayLack(r *record, start int64) bool {
	switch {
	case r.offset < p.deleted || r.expirable && r.offset < start:
		return true
	case !r.cleanable || r.open():
		return false
	}
	return r.aborted() || r.key == nil || r.tombstone && r.fleeting || p.superseded(r)
}
