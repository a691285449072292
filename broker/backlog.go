package broker

import (
	"github.com/trunkline/trunkline/broker/internal/backlog"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// led returns the partitions that this broker leads.
func (b *Broker) led() []backlog.Partition {
	im := b.meta.Image()
	var out []backlog.Partition
	for _, p := range b.controller.All() {
		t, known := im.Topic(p.TP().Topic)
		if _, _, leads := p.Leading(); leads && known {
			out = append(out, backlog.Partition{TP: p.TP(), Topic: t.Name, Log: p.FSM()})
		}
	}
	return out
}

// openBacklog watches the subscriptions.
func (b *Broker) openBacklog() {
	b.backlog = backlog.New(backlog.Config{
		Led: b.led, Consumers: b.server.Consumers, Queue: b.outlook, Now: b.detector.Now, Registerer: b.reg,
		ForgetAfter: b.cfg.Topics.ForgetSubscriptions, Use: b.server.UseSubscription, Forget: b.server.ForgetSubscription,
	})
}

func (b *Broker) outlook(tp protocol.TopicPartition, subscription string) (backlog.Queue, bool) {
	o, ok := b.server.Outlook(tp, subscription)
	return backlog.Queue(o), ok
}

func (b *Broker) fillHeld(s *wire.ClusterStatus) {
	held, total := b.backlog.Held()
	lost, losing := b.backlog.Lost()
	s.HeldTotal = uint32(total + losing)
	for _, h := range append(held, lost...) {
		s.Held = append(s.Held, wire.HeldSubscription{
			Topic: h.TP.Topic, Partition: h.TP.Partition, Subscription: h.Subscription, Cursor: h.Cursor, Records: h.Records,
			HeldMillis: millis(h.For), Consumer: h.Consumer, Why: h.Why,
		})
	}
}
