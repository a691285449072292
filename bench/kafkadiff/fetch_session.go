package kafkadiff

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// fetchSession opens a session at the end of a partition, and then sends the requests that "then" lists: idle, beyond
// (the end), back (to the end), forget, skip (an epoch), reopen and close. Further arguments: at, rack.
func (s *session) fetchSession(step Step) {
	at := placeOf(step)
	known := s.partition(at)
	end := s.fetchOnce(Step{"fetch", "at=" + at.String()}, known.deleted)
	if end.ErrorCode != 0 && !known.trims {
		s.note("Fetch.ErrorCode", errorName(end.ErrorCode))
	}
	if end.ErrorCode != 0 || known.trims { // retention would change the offsets at a time of its own
		return
	}
	var id, epoch int32
	for i, action := range append([]string{"reopen"}, step.List("then", "idle")...) {
		req, p := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
		req.Version, req.SessionID, req.SessionEpoch, req.Rack = versionOf(step, 18), id, epoch, step.Text("rack", "")
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = at.partition, end.HighWatermark, 1<<20
		switch action {
		case "reopen":
			req.SessionEpoch = 0
		case "close":
			req.SessionEpoch = -1
		case "skip":
			req.SessionEpoch++
		case "beyond":
			p.FetchOffset += 1000
		case "forget":
			req.ForgottenTopics = []kmsg.FetchRequestForgottenTopic{{Topic: s.prefix + at.topic, TopicID: s.topicID(at.topic), Partitions: []int32{at.partition}}}
		}
		if action != "idle" && action != "forget" {
			req.Topics = []kmsg.FetchRequestTopic{{Topic: s.prefix + at.topic, TopicID: s.topicID(at.topic), Partitions: []kmsg.FetchRequestTopicPartition{p}}}
		}
		resp, field := s.ask(req).(*kmsg.FetchResponse), fmt.Sprintf("Fetch[%d]", i)
		if resp.SessionID != 0 {
			id, epoch = resp.SessionID, req.SessionEpoch+1
		}
		s.note(field+".ErrorCode", errorName(resp.ErrorCode))
		s.note(field+".HasSession", resp.SessionID != 0)
		for _, got := range first(resp.Topics).Partitions {
			s.note(field+".Partition", []any{errorName(got.ErrorCode), got.HighWatermark, got.PreferredReadReplica})
		}
	}
	closing := kmsg.NewPtrFetchRequest() // Kafka has room for only 1000 sessions
	closing.Version, closing.SessionID = versionOf(step, 18), id
	s.ask(closing)
}

func (g *generator) fetchSession() {
	then := "then=idle"
	for range 4 {
		then += "," + pick(g, "idle", "idle", "beyond", "back", "forget", "skip", "reopen", "close")
	}
	g.Add("fetch-session", g.at(), then, g.Maybe(30, "rack=elsewhere"), g.version(7, 18))
}
