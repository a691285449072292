package broker

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// DrainLimit is how long [Broker.Run] drains before it closes the broker, even if some leaderships have not moved. It
// also applies to a [Broker.Drain] whose context has no deadline, as the time that clients are given to leave.
const DrainLimit = 8 * time.Second

// Drain asks clients to move to other brokers and transfers all leaderships, until ctx is done. The other brokers learn
// that this one is stopping and transfer none back. The broker keeps serving the partitions that it could not transfer
// until [Broker.Close] is called.
func (b *Broker) Drain(ctx context.Context) error {
	if b.draining.Swap(true) || b.Standby() {
		return nil
	}
	b.log.Info("draining")
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(DrainLimit)
	}
	if b.mqtt != nil { // first, because its sessions are saved through partitions that are about to move
		b.mqtt.Drain(ctx)
	}
	b.archiveBeforeStop(ctx)
	b.server.Drain(time.Until(deadline))
	err := b.controller.Drain(ctx)
	b.linger(ctx)
	b.recordPlannedStop()
	if sole := b.controller.WithoutSuccessor(); sole != "" {
		b.log.Warn("partitions become unavailable: no other broker can lead them", "partitions", sole)
	}
	return err
}

// drainNoticeDelay is how long a broker stays up after its transfers. Other brokers learn from a ping that it is
// stopping, and may have begun a transfer to it before then.
const drainNoticeDelay = 300 * time.Millisecond

// linger gives clients a moment to disconnect, and lets other brokers finish the transfers that they began before they
// learned that this one is stopping. Leaderships that arrive meanwhile are transferred again.
func (b *Broker) linger(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	tick := time.Tick(10 * time.Millisecond)
	for begun := time.Now(); b.server.Connections() > 0 || b.mayReceiveLeadership(time.Since(begun) < drainNoticeDelay); {
		select {
		case <-ctx.Done():
			return
		case <-tick:
			_ = b.controller.Drain(ctx)
		}
	}
}

// mayReceiveLeadership reports whether a live broker may still transfer a leadership to this one, because it is
// stopping too or may not have heard yet that this one is.
func (b *Broker) mayReceiveLeadership(unheard bool) bool {
	return slices.ContainsFunc(b.meta.Image().Brokers(), func(m meta.Broker) bool {
		return m.ID != b.cfg.Broker && b.detector.Alive(m.ID) && (unheard || b.detector.Stopping(m.ID))
	})
}

// mqttPeerPoll is how often a drained broker checks that another one serves MQTT clients, and how long each may take to answer.
const mqttPeerPoll = 2 * time.Second

// evacuateMQTT sends MQTT clients away while this broker is drained or leaving, unless they would have nowhere to go.
// It also does so while the cluster switches to another site, or has lost its lease.
func (b *Broker) evacuateMQTT(ctx context.Context) {
	for ctx.Err() == nil {
		changed := b.meta.Changed()
		self, _ := b.meta.Image().Broker(b.cfg.Broker)
		inactive := self.State == meta.Drained || self.State == meta.Leaving
		if b.meta.Image().Timeline.SealedFor != "" || b.leaseLost.Load() {
			b.mqtt.EvacuateSite()
		} else {
			b.mqtt.Evacuate(inactive && b.peerServesMQTT(ctx))
		}
		var poll <-chan time.Time
		if inactive {
			poll = time.After(mqttPeerPoll)
		}
		select {
		case <-changed:
		case <-b.leaseChanged:
		case <-poll:
		case <-ctx.Done():
		}
	}
}

// peerServesMQTT reports whether another broker is active and has room for MQTT clients.
func (b *Broker) peerServesMQTT(ctx context.Context) bool {
	return slices.ContainsFunc(b.meta.Image().Brokers(), func(m meta.Broker) bool {
		if m.ID == b.cfg.Broker || m.State != protocol.BrokerActive || !b.detector.Alive(m.ID) || b.lacksMQTTListener(m) {
			return false
		}
		ctx, cancel := context.WithTimeout(ctx, mqttPeerPoll)
		defer cancel()
		resp, err := b.leaderClient.AskBroker(ctx, m.ID, &wire.Request{ClusterStatus: &wire.ClusterStatusRequest{}})
		return err == nil && !resp.ClusterStatus.Draining && resp.ClusterStatus.MQTTClients < resp.ClusterStatus.MaxMQTTClients
	})
}

// lacksMQTTListener reports whether the clients of one of this broker's named listeners could not connect to a peer.
func (b *Broker) lacksMQTTListener(peer meta.Broker) bool {
	return slices.ContainsFunc(b.listenersOf(mqttProtocols...), func(l *listener) bool {
		_, has := peer.Listeners.Find(l.id())
		return l.Name != "" && !has
	})
}
