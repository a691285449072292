package kafkadiff

import "github.com/twmb/franz-go/pkg/kmsg"

// The special timestamps of ListOffsets.
const (
	latest        = -1
	earliest      = -2
	maxTimestamp  = -3
	earliestLocal = -4
)

func (s *session) askOffset(step Step, timestamp int64) kmsg.ListOffsetsResponseTopicPartition {
	at := placeOf(step)
	resp := s.ask(&kmsg.ListOffsetsRequest{
		Version: versionOf(step, 11), ReplicaID: -1, IsolationLevel: isolationLevel(step), TimeoutMillis: s.timeout(),
		Topics: []kmsg.ListOffsetsRequestTopic{{
			Topic:      s.prefix + at.topic,
			Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Partition: at.partition, CurrentLeaderEpoch: -1, Timestamp: timestamp}},
		}},
	}).(*kmsg.ListOffsetsResponse)
	return first(first(resp.Topics).Partitions)
}

func (s *session) start(at place) int64 {
	return s.askOffset(Step{"", "at=" + at.String()}, earliest).Offset
}

// listOffsets: at, committed, and time (by default -1, the end). With record=N, time is added to that of the Nth record.
func (s *session) listOffsets(step Step) {
	p, timestamp := s.partition(placeOf(step)), step.Number("time", latest)
	if n := step.Number("record", -1); n >= 0 && len(p.records) > 0 {
		timestamp = max(p.records[int(n)%len(p.records)].timestamp+step.Number("time", 0), 0)
	}
	r := s.askOffset(step, timestamp)
	s.note("ListOffsets.ErrorCode", errorName(r.ErrorCode))
	search := timestamp >= 0 || timestamp == maxTimestamp
	switch {
	case r.ErrorCode != 0:
	case timestamp == latest && step.Has("committed") && !p.stableIsExact():
	case (timestamp == earliest || timestamp == earliestLocal) && p.trims:
		for _, want := range p.records {
			if want.offset < r.Offset && !p.mayLack(want, r.Offset) {
				s.violated(want.offset, "lies below the start, %d", r.Offset)
			}
		}
	case timestamp == maxTimestamp && p.deleted > 0: // Kafka also finds deleted records, until it has removed their segment
	case search && !p.exact():
		s.checkSearch(step, timestamp, r.Offset)
	default:
		s.note("ListOffsets.Offset", r.Offset)
		s.note("ListOffsets.LeaderEpoch", r.LeaderEpoch)
		if found := p.find(r.Offset); found != nil && search {
			s.note("ListOffsets.Timestamp", r.Timestamp-found.timestamp)
		} else {
			s.note("ListOffsets.Timestamp", min(r.Timestamp, 0)) // a marker has the broker's time
		}
	}
}

// checkSearch checks that a consumer that starts at the offset found for a time misses no record from that time on.
func (s *session) checkSearch(step Step, timestamp, found int64) {
	p, start := s.partition(placeOf(step)), s.start(placeOf(step))
	if timestamp < 0 || step.Has("committed") && p.hasOpenRecords() {
		return
	}
	for _, r := range p.records {
		if found < 0 && r.offset < start && r.timestamp >= timestamp {
			return // Kafka searches only the first segment with such a time, even if the record lies below the start
		}
		if r.offset == found && r.timestamp < timestamp {
			s.violated(r.offset, "was found for a later time")
		} else if (r.offset < found || found < 0) && r.timestamp >= timestamp && !p.mayLack(r, start) {
			s.violated(r.offset, "was skipped by a search that found %d", found)
		}
	}
}

// epochEnd asks for the end of the current leader epoch, plus the argument epoch: at.
func (s *session) epochEnd(step Step) {
	at, epoch := placeOf(step), int32(0)
	for _, p := range first(s.askMetadata(at.topic, 12).Topics).Partitions {
		if p.Partition == at.partition {
			epoch = p.LeaderEpoch
		}
	}
	s.show(s.ask(&kmsg.OffsetForLeaderEpochRequest{
		Version: versionOf(step, 4), ReplicaID: -1,
		Topics: []kmsg.OffsetForLeaderEpochRequestTopic{{
			Topic: s.prefix + at.topic,
			Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{
				Partition: at.partition, CurrentLeaderEpoch: epoch + int32(step.Number("epoch", 0)), LeaderEpoch: epoch,
			}},
		}},
	}))
}

// deleteRecords: at, before (an offset; by default -1, the end).
func (s *session) deleteRecords(step Step) {
	at, before := placeOf(step), step.Number("before", -1)
	resp := s.ask(&kmsg.DeleteRecordsRequest{
		Version: versionOf(step, 2), TimeoutMillis: s.timeout(),
		Topics: []kmsg.DeleteRecordsRequestTopic{{
			Topic: s.prefix + at.topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: at.partition, Offset: before}},
		}},
	}).(*kmsg.DeleteRecordsResponse)
	r, p := first(first(resp.Topics).Partitions), s.partition(at)
	if p.trims && before >= 0 {
		r.LowWatermark = min(r.LowWatermark, before)
	}
	if r.ErrorCode == 0 {
		p.deleted = max(p.deleted, r.LowWatermark)
	}
	s.showAs("DeleteRecords", r)
}
