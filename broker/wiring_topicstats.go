package broker

import (
	"github.com/trunkline/trunkline/broker/internal/monitor/topicstats"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// newTopicStats returns the recorder of the figures per topic. It uses the backend only once that has started.
func (b *Broker) newTopicStats() *topicstats.Recorder {
	r := topicstats.New(topicstats.Config{
		Replicas: b.measuredReplicas, Now: b.detector.Now,
		Traffic: func() *wire.Traffic { return b.backend.Traffic() },
		Queue: func(tp protocol.TopicPartition, subscription string) (queue.Status, bool) {
			return b.backend.QueueStatus(tp, subscription)
		},
		Consumers: func(tp protocol.TopicPartition, subscription string) (string, []string) {
			return b.backend.ListedConsumers(tp, subscription)
		},
	})
	b.reg.MustRegister(r)
	return r
}

func (b *Broker) measuredReplicas(all bool) []topicstats.Replica {
	im, running, awake := b.meta.Image(), b.controller.All(), map[protocol.TopicID]bool{}
	out := make([]topicstats.Replica, 0, len(running))
	for _, p := range running {
		t, known := im.Topic(p.TP().Topic)
		if !known || int(p.TP().Partition) >= len(t.Partitions) || p.FSM().Ready() != nil {
			continue
		}
		r := topicstats.Replica{TP: p.TP(), Topic: t.Name, Brokers: t.Partitions[p.TP().Partition].Brokers(), Log: routing.FromReplica(p)}
		r.Records, r.Bytes = p.FSM().AppendedTotals()
		out, awake[t.ID] = append(out, r), true
	}
	for s := range b.controller.AllSleeping(!all) {
		if all || s.Leader == b.cfg.Broker || awake[s.TP.Topic] {
			log := routing.SleepingReplica{Asleep: s, Self: b.cfg.Broker}
			out = append(out, topicstats.Replica{TP: s.TP, Topic: s.Topic, Brokers: s.Brokers, Log: log, Asleep: !awake[s.TP.Topic]})
		}
	}
	return out
}
