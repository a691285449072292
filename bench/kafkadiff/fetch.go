package kafkadiff

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/bench/differential"
)

// reading is what a consumer has got from an offset to the end of a partition. How many batches a response holds is free.
type reading struct {
	records  []*kgo.Record // with markers
	position int64
	last     kgo.FetchPartition // the last response, with its error and offsets
}

func (r *reading) has(offset int64) bool {
	return slices.ContainsFunc(r.records, func(got *kgo.Record) bool { return got.Offset == offset })
}

func isolationLevel(step Step) int8 {
	if step.Has("committed") {
		return 1
	}
	return 0
}

// read interprets responses with the code of a real client. It skips what retention removes meanwhile.
func (s *session) read(step Step, from int64) reading {
	at, r := placeOf(step), reading{position: from}
	opts := kgo.ProcessFetchPartitionOpts{KeepControlRecords: true}
	if step.Has("committed") {
		opts.IsolationLevel = kgo.ReadCommitted()
	}
	s.until("a fetch to reach the end of the partition", func() bool {
		for s.failure == nil {
			opts.Offset = r.position
			response := s.fetchOnce(step, r.position)
			r.last, r.position = kgo.ProcessFetchPartition(opts, &response, decompressor, nil)
			r.records = append(r.records, r.last.Records...)
			end := r.last.HighWatermark
			if step.Has("committed") {
				end = r.last.LastStableOffset
			}
			if response.ErrorCode == kerr.OffsetOutOfRange.Code && s.partition(at).trims {
				if start := s.start(at); start > r.position && r.position >= s.partition(at).deleted {
					r.position = start
					continue
				}
			}
			if done := r.last.Err != nil || r.position >= end; done || r.position == opts.Offset {
				return done
			}
		}
		return true
	})
	return r
}

func (s *session) fetchOnce(step Step, offset int64) kmsg.FetchResponseTopicPartition {
	at, p, req := placeOf(step), kmsg.NewFetchRequestTopicPartition(), kmsg.NewPtrFetchRequest()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = at.partition, offset, int32(step.Number("max", 1<<20))
	req.Version, req.IsolationLevel, req.MaxWaitMillis, req.MinBytes = versionOf(step, 18), isolationLevel(step), 1, 1
	req.Topics = []kmsg.FetchRequestTopic{{Topic: s.prefix + at.topic, TopicID: s.topicID(at.topic), Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	resp := s.ask(req).(*kmsg.FetchResponse)
	if partitions := first(resp.Topics).Partitions; len(partitions) > 0 {
		return partitions[0]
	}
	return kmsg.FetchResponseTopicPartition{ErrorCode: kerr.UnknownServerError.Code}
}

// fetch reads to the end: at, from (an offset; by default the first that DeleteRecords has left), committed, max (bytes).
func (s *session) fetch(step Step) {
	p := s.partition(placeOf(step))
	from := step.Number("from", p.deleted)
	r := s.read(step, from)
	if r.last.Err != nil {
		if e, ok := r.last.Err.(*kerr.Error); ok { //nolint:errorlint // it is not wrapped
			s.note("Fetch.ErrorCode", e.Message)
		} else {
			s.note("Fetch.ErrorCode", r.last.Err)
		}
		return
	}
	s.note("Fetch.ErrorCode", errorName(0))
	s.note("Fetch.HighWatermark", r.last.HighWatermark)
	if p.stableIsExact() {
		s.note("Fetch.LastStableOffset", r.last.LastStableOffset)
		s.note("Fetch.Position", r.position)
	}
	if !p.trims {
		s.note("Fetch.LogStartOffset", r.last.LogStartOffset)
	}
	s.checkReading(step, from, &r)
	if !p.exact() {
		return
	}
	for _, got := range r.records {
		field := fmt.Sprintf("Fetch.Records[%d]", got.Offset)
		if s.note(field+".ProducerID", s.format("ProducerID", got.ProducerID)); got.Attrs.IsControl() {
			s.note(field+".Marker", abbreviate(got.Key))
		} else {
			s.note(field+".Content", describe(got))
			s.note(field+".Compression", got.Attrs.CompressionType())
		}
	}
}

// stableIsExact is false if retention may have moved the last stable offset, by removing records of an open transaction.
func (p *partition) stableIsExact() bool {
	return !p.trims || !p.hasOpenRecords()
}

// violated notes that the broker has broken a guarantee. The comparison reports it even if both have.
func (s *session) violated(offset int64, format string, args ...any) {
	s.note(fmt.Sprintf("%s[%d]", differential.ViolationField, offset), fmt.Sprintf(format, args...))
}

// otherTimestampType is a violation that is permitted after compaction.
const otherTimestampType = "has the other type of timestamp"

// checkReading checks that a consumer has got what was written, in order, and has missed only what Kafka may remove.
func (s *session) checkReading(step Step, from int64, r *reading) {
	p, committed, next := s.partition(placeOf(step)), step.Has("committed"), from
	for _, got := range r.records {
		switch want := p.find(got.Offset); {
		case got.Offset < next:
			s.violated(got.Offset, "is out of order")
		case got.Attrs.IsControl() && want == nil:
		case want == nil:
			s.violated(got.Offset, "holds %s, which nobody wrote", describe(got))
		case want.text != describe(got) || want.timestamp != got.Timestamp.UnixMilli():
			s.violated(got.Offset, "holds %s at %d instead of %s at %d", describe(got), got.Timestamp.UnixMilli(), want.text, want.timestamp)
		case committed && !want.committed():
			s.violated(got.Offset, "is not committed")
		case want.logAppendTime != (got.Attrs.TimestampType() == 1):
			s.violated(got.Offset, otherTimestampType)
		}
		next = got.Offset + 1
	}
	start := p.deleted
	if p.trims {
		start = s.start(placeOf(step))
	}
	for _, want := range p.records {
		switch {
		case want.offset < from || want.offset >= r.position || r.has(want.offset) || committed && want.aborted():
		case !p.mayLack(want, start):
			s.violated(want.offset, "lacks %s", want.text)
		case want.tombstone && want.key != nil && want.committed() && want.offset >= start:
			s.checkDeleted(placeOf(step), want, r)
		}
	}
}

// checkDeleted checks that a tombstone has not gone before the values that it deletes. A consumer may see such a value
// and then miss the tombstone, so the value is read again.
func (s *session) checkDeleted(at place, tombstone *record, r *reading) {
	for _, got := range r.records {
		if got.Offset < tombstone.offset && !got.Attrs.IsControl() && got.Key != nil && bytes.Equal(got.Key, tombstone.key) {
			if again := s.read(Step{"fetch", "at=" + at.String()}, got.Offset); again.has(got.Offset) {
				s.violated(got.Offset, "has outlived the tombstone at %d", tombstone.offset)
			}
		}
	}
}
