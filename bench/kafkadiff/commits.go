package kafkadiff

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxMetadata is the longest metadata of an offset.
const maxMetadata = 4096

// commitOffsets: group, member (by default none), generation, at (a list), offset, epoch, metadata (its length).
func (s *session) commitOffsets(step Step) { s.show(s.ask(s.commitRequest(step))) }

func (s *session) commitRequest(step Step) *kmsg.OffsetCommitRequest {
	g := s.group(step)
	req := &kmsg.OffsetCommitRequest{Version: versionOf(step, 10), Group: g.name, Generation: -1, RetentionTimeMillis: -1}
	if _, ok := step.Lookup("member"); ok {
		m := g.member(step)
		req.MemberID, req.InstanceID, req.Generation = m.id, m.instance, m.claimedGeneration(step)
	}
	offset := kmsg.OffsetCommitRequestTopicPartition{Offset: step.Number("offset", 1), LeaderEpoch: int32(step.Number("epoch", -1))}
	if n := step.Number("metadata", -1); n >= 0 {
		if n > maxMetadata && s.view(g).state == "Dead" {
			n = maxMetadata // otherwise Kafka creates the group only in memory, and loses it later
		}
		offset.Metadata = new(strings.Repeat("m", int(n)))
	}
	for topic, partitions := range placesByTopic(step) {
		t := kmsg.OffsetCommitRequestTopic{Topic: s.prefix + topic, TopicID: s.topicID(topic)}
		for _, offset.Partition = range partitions {
			t.Partitions = append(t.Partitions, offset)
		}
		req.Topics = append(req.Topics, t)
	}
	return req
}

// fetchOffsets: group, member, generation, stable, at (a list; by default all).
func (s *session) fetchOffsets(step Step) { s.show(s.ask(s.offsetsRequest(step))) }

func (s *session) offsetsRequest(step Step) *kmsg.OffsetFetchRequest {
	g := kmsg.OffsetFetchRequestGroup{Group: s.group(step).name, MemberEpoch: -1}
	if _, ok := step.Lookup("member"); ok && step.Verb() == "offsets" {
		m := s.group(step).member(step)
		g.MemberID, g.MemberEpoch = &m.id, m.claimedGeneration(step)
	}
	req := &kmsg.OffsetFetchRequest{Version: versionOf(step, 10), Group: g.Group, RequireStable: step.Has("stable")}
	if _, some := step.Lookup("at"); some || req.Version < 2 {
		for topic, partitions := range placesByTopic(step) {
			req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: s.prefix + topic, Partitions: partitions})
			g.Topics = append(g.Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: s.prefix + topic, TopicID: s.topicID(topic), Partitions: partitions})
		}
	}
	req.Groups = []kmsg.OffsetFetchRequestGroup{g}
	return req
}

// deleteOffsets: group, at (a list).
func (s *session) deleteOffsets(step Step) {
	req := &kmsg.OffsetDeleteRequest{Group: s.group(step).name}
	for topic, partitions := range placesByTopic(step) {
		t := kmsg.OffsetDeleteRequestTopic{Topic: s.prefix + topic}
		for _, p := range partitions {
			t.Partitions = append(t.Partitions, kmsg.OffsetDeleteRequestTopicPartition{Partition: p})
		}
		req.Topics = append(req.Topics, t)
	}
	s.show(s.ask(req))
}
