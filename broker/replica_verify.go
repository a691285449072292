package broker

import (
	"context"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// maxListedReplicas bounds each list of replicas in a status. The others are counted.
const maxListedReplicas = 100

// fillReplicas adds the replicas that differ from others, or that are recovering, to a status.
func (b *Broker) fillReplicas(s *wire.ClusterStatus) {
	diverged := b.comparer.Divergences()
	s.DivergedTotal = uint32(len(diverged))
	for _, d := range diverged[:min(len(diverged), maxListedReplicas)] {
		s.Diverged = append(s.Diverged, wire.DivergedReplica{Topic: d.TP.Topic, Partition: d.TP.Partition, Brokers: d.Brokers, Reason: d.Reason})
	}
	var online []wire.RecoveringReplica
	for _, r := range b.recovering() {
		w := wire.RecoveringReplica{Topic: r.TP.Topic, Partition: r.TP.Partition, Offline: r.Offline, Reason: r.Reason}
		if r.Offline {
			s.Recovering = append(s.Recovering, w)
		} else {
			online = append(online, w)
		}
	}
	s.OfflineTotal, s.RecoveringTotal = uint32(len(s.Recovering)), uint32(len(s.Recovering)+len(online))
	s.Recovering = append(s.Recovering, online...)[:min(s.RecoveringTotal, maxListedReplicas)]
}

// verifyReplicas compares the local replicas of a topic with those of the other brokers, or all replicas if the name is empty.
func (b *Broker) verifyReplicas(ctx context.Context, topic string) (*wire.ReplicaReports, error) {
	im := b.meta.Image()
	tps := b.replicasIn(im)
	if topic != "" {
		t, ok := im.TopicNamed(topic)
		if !ok {
			return nil, protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %q", topic)
		}
		tps = slices.DeleteFunc(tps, func(tp protocol.TopicPartition) bool { return tp.Topic != t.ID })
	}
	pairs := b.comparer.Verify(ctx, tps)
	offline := map[protocol.TopicPartition]string{}
	for _, r := range b.recovering() {
		if r.Offline {
			offline[r.TP] = r.Reason
		}
	}
	out := &wire.ReplicaReports{}
	for _, tp := range tps {
		r := b.replicaReport(im, tp)
		r.Offline = offline[tp]
		for _, p := range pairs[tp] {
			r.Peers = append(r.Peers, wire.PeerComparison{Broker: p.Peer, Result: string(p.Result), Reason: p.Reason})
		}
		out.Replicas = append(out.Replicas, r)
	}
	return out, nil
}

// replicasIn lists the metadata and the partitions that are placed on this broker, or that it keeps because they have diverged.
func (b *Broker) replicasIn(im *meta.Image) []protocol.TopicPartition {
	tps := []protocol.TopicPartition{meta.Metadata}
	for _, t := range im.Topics() {
		for i := range t.Partitions {
			tp := protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(i)}
			if placedOn(im, tp, b.cfg.Broker) || b.comparer.Diverged(tp) {
				tps = append(tps, tp)
			}
		}
	}
	return tps
}

func (b *Broker) replicaReport(im *meta.Image, tp protocol.TopicPartition) wire.ReplicaReport {
	r := wire.ReplicaReport{Topic: tp.Topic, Partition: tp.Partition, Diverged: b.comparer.Diverged(tp)}
	if t, ok := im.Topic(tp.Topic); ok {
		r.Name = t.Name
	}
	local := b.comparer.Replica(tp)
	if local == nil {
		return r
	}
	r.Ready, r.Applied = true, local.Applied()
	if tp == meta.Metadata {
		r.Next = protocol.Offset(im.Version)
	} else if p, ok := b.controller.Get(tp); ok {
		r.Start, r.Next = p.FSM().Bounds() // only segments can be compared by offset; a key index changes with later writes
	} else if s, sleeps := b.controller.Sleeping(tp); sleeps {
		r.Start, r.Next = s.SegmentsStart, s.Next
	}
	return r
}

// keepReplica carries out an operator's choice of a copy, and then lets snapshots of the partition flow again.
func (b *Broker) keepReplica(ctx context.Context, tp protocol.TopicPartition, keep protocol.BrokerID) error {
	if tp != meta.Metadata {
		im := b.meta.Image()
		if !placedOn(im, tp, keep) {
			return protocol.Errorf(protocol.CodeNotFound, "the metadata places no replica of partition %s on broker %d", tp, keep)
		}
		if !placedOn(im, tp, b.cfg.Broker) && b.comparer.Diverged(tp) { // it was moved away, and only the divergence has kept it here
			return b.comparer.Forget(tp)
		}
	}
	if err := b.keepCopy(ctx, tp, keep); err != nil {
		return err
	}
	if tp == meta.Metadata && keep != b.cfg.Broker {
		b.comparer.metaDiscarded.Store(true)
	}
	return b.comparer.Forget(tp)
}

func placedOn(im *meta.Image, tp protocol.TopicPartition, b protocol.BrokerID) bool {
	p, ok := im.Partition(tp)
	if ok {
		_, _, ok = p.Placed(b)
	}
	return ok
}
