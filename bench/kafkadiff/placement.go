package kafkadiff

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// describePartitions: topics, limit, cursor (a partition).
func (s *session) describePartitions(step Step) {
	req := &kmsg.DescribeTopicPartitionsRequest{ResponsePartitionLimit: int32(step.Number("limit", 2000))}
	for _, topic := range step.List("topics", "a") {
		req.Topics = append(req.Topics, kmsg.DescribeTopicPartitionsRequestTopic{Topic: s.prefix + topic})
	}
	if text := step.Text("cursor", ""); text != "" {
		at := parsePlace(text)
		req.Cursor = &kmsg.DescribeTopicPartitionsRequestCursor{Topic: s.prefix + at.topic, Partition: at.partition}
	}
	resp := s.ask(req).(*kmsg.DescribeTopicPartitionsResponse)
	if resp.NextCursor != nil {
		s.showAs("NextCursor", resp.NextCursor)
		resp.NextCursor = nil
	}
	s.show(resp)
}

// electLeaders: at, unclean.
func (s *session) electLeaders(step Step) {
	req := &kmsg.ElectLeadersRequest{Version: versionOf(step, 2), TimeoutMillis: s.timeout()}
	if step.Has("unclean") {
		req.ElectionType = 1
	}
	for topic, partitions := range placesByTopic(step) {
		req.Topics = append(req.Topics, kmsg.ElectLeadersRequestTopic{Topic: s.prefix + topic, Partitions: partitions})
	}
	s.show(s.ask(req))
}

// assignments are those that a cluster of one broker can be asked for.
var assignments = map[string][]int32{"same": {1}, "cancel": nil, "none": {}, "twice": {1, 1}, "unknown": {9}, "negative": {-1}}

// reassign also lists the reassignments afterwards: at, to (one of assignments).
func (s *session) reassign(step Step) {
	at, req := placeOf(step), kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Version, req.Topics = versionOf(step, 1), []kmsg.AlterPartitionAssignmentsRequestTopic{{
		Topic:      s.prefix + at.topic,
		Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Partition: at.partition, Replicas: assignments[step.Text("to", "same")]}},
	}}
	s.show(s.ask(req))
	s.show(s.ask(&kmsg.ListPartitionReassignmentsRequest{TimeoutMillis: s.timeout()}))
}

func (g *generator) placement() {
	switch g.IntN(3) {
	case 0:
		g.Add("describe-partitions", "topics="+pick(g, "a", "b,a", "a,b,c", "c,a,a"), g.Maybe(60, g.Number("limit", 1, 4)), g.Maybe(40, "cursor="+g.partition()))
	case 1:
		g.Add("elect", g.atSeveral(), g.Maybe(30, "unclean"), g.version(0, 2))
	default:
		g.Add("reassign", g.at(), "to="+pick(g, "same", "same", "cancel", "none", "twice", "unknown", "negative"), g.version(0, 1))
	}
}
