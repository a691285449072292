package broker

import (
	"context"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/monitor/backlog"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// led returns the partitions that this broker leads, or will when they wake.
func (b *Broker) led() []backlog.Partition {
	im := b.meta.Image()
	var out []backlog.Partition
	for _, p := range b.controller.All() {
		t, known := im.Topic(p.TP().Topic)
		if _, _, leads := p.Leading(); leads && known {
			keys := p.FSM().KeySummary()
			if t.Name == protocol.SessionsTopic && t.Config.Compacted { // its coordinator enforces a lower limit than its index
				keys.MaxKeys = backend.MaxSessionKeys
			}
			out = append(out, backlog.Partition{
				TP: p.TP(), Topic: t.Name, Log: routing.FromReplica(p), Keys: keys, Queue: backlog.QueueUsage(p.QueueUsage()),
			})
		}
	}
	for s := range b.controller.AllSleeping(true) {
		if s.Leader == b.cfg.Broker {
			out = append(out, backlog.Partition{TP: s.TP, Topic: s.Topic, Log: s.Summary, Keys: s.KeySummary(), Queue: backlog.QueueUsage(s.QueueUsage())})
		}
	}
	return out
}

// openBacklog watches the subscriptions.
func (b *Broker) openBacklog() {
	b.backlog = backlog.New(backlog.Config{
		Led: b.led, Consumers: b.backend.Consumers, Queue: b.backend.QueueStatus, Now: b.detector.Now, Registerer: b.reg, Problems: &b.problems,
		ForgetAfter: b.cfg.Topics.ForgetSubscriptions, RetentionPaused: b.retentionPaused,
		Use: b.backend.UseSubscription, Forget: b.backend.ForgetSubscription,
		GroupOffsets: b.topicStats.ObserveGroups(b.groupOffsets), Rebalancing: b.rebalancingGroups,
	})
}

// coordinatorTimeout is how long the lag metrics wait for the coordinators of consumer groups.
const coordinatorTimeout = 5 * time.Second

// groupOffsets reads all partitions of the groups topic at once, so that one without a leader does not hide the others.
// It calls visit for one page at a time.
func (b *Broker) groupOffsets(ctx context.Context, visit func([]wire.GroupOffset)) {
	t, ok := b.meta.Image().TopicNamed(protocol.GroupsTopic)
	if !ok || !t.Config.Compacted {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, coordinatorTimeout)
	defer cancel()
	var mu sync.Mutex
	var reads sync.WaitGroup
	for p := range t.Partitions {
		reads.Go(func() {
			err := b.backend.GroupOffsets(ctx, protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(p)}, func(page []wire.GroupOffset) {
				mu.Lock()
				defer mu.Unlock()
				visit(page)
			})
			if err != nil { // health reports a partition without a leader
				b.log.Debug("the lag metrics lack some consumer groups", "partition", p, "err", err)
			}
		})
	}
	reads.Wait()
}

func (b *Broker) rebalancingGroups() (all []backlog.Rebalancing) {
	for _, g := range b.backend.UnsettledGroups() {
		all = append(all, backlog.Rebalancing(g))
	}
	return all
}

func (b *Broker) receiptsDropped(tp protocol.TopicPartition, subscription string, receipts int, why string) {
	b.problems.Add(protocol.ProblemReceiptsDropped, tp, subscription, uint64(receipts), why)
}

func (b *Broker) sessionProblem(kind protocol.Problem, tp protocol.TopicPartition, records uint64, why string) {
	b.problems.Add(kind, tp, "", records, why)
}

// ReportSkippedAlarms records that a subscription of the alarm topic has skipped events. The broker's status reports
// this for ten minutes; a call with 0 events extends that time.
func (b *Broker) ReportSkippedAlarms(subscription string, events int, why string) {
	if b.Standby() {
		return
	}
	if t, ok := b.meta.Image().TopicNamed(b.cfg.Alarms.Topic); ok {
		b.problems.Add(protocol.ProblemAlarmsSkipped, protocol.TopicPartition{Topic: t.ID}, subscription, uint64(events), why)
	}
}

func (b *Broker) fillHeld(s *wire.ClusterStatus) {
	held, total := b.backlog.Stalled()
	s.Held, s.HeldTotal = heldOnWire(held), uint32(total)
	for _, l := range b.problems.List(time.Now()) {
		s.Problems = append(s.Problems, wire.ProblemList{Kind: string(l.Kind), Cases: heldOnWire(l.Cases), Total: uint32(l.Total)})
	}
}

func heldOnWire(all []backlog.Stall) (out []wire.HeldSubscription) {
	for _, h := range all {
		out = append(out, wire.HeldSubscription{
			Topic: h.TP.Topic, Partition: h.TP.Partition, Subscription: h.Subscription, Cursor: h.Cursor, Records: h.Records,
			HeldMillis: millis(h.For), Consumer: h.Consumer, Why: h.Why,
		})
	}
	return out
}

// startedQueues returns the shared subscriptions, or nil before the backend has started, which is after the partitions.
func (b *Broker) startedQueues() partition.Queues {
	if queues := b.queues.Load(); queues != nil {
		return queues
	}
	return nil
}
