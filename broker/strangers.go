package broker

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/meta"
	"github.com/trunkline/trunkline/broker/internal/raftnet"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A broker whose disk was lost, and whose configuration names no other broker any more, founds a cluster of its own at its next start. To
// clients that is the old cluster, empty. But the brokers of the old one go on dialling it. So a broker that is dialled by one it does not know
// asks that one back whether it knows this broker with another directory.
const (
	// strangersPause is how long a broker that founds a cluster alone waits for such a call before it serves: brokers dial one that is
	// down twice a second.
	strangersPause = time.Second
	// askStrangersEvery bounds the questions: an unknown broker is refused and comes again every second or two.
	askStrangersEvery = 10 * time.Second
)

// onStranger is called by the network, which must not wait.
func (b *Broker) onStranger(h raftnet.PeerHello) {
	select {
	case b.strangers <- h:
	default: // one is enough
	}
}

// awaitStrangers gives living brokers of a cluster that this one belonged to the time to call, at the first start of a broker that founds alone.
func (b *Broker) awaitStrangers(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, strangersPause)
	defer cancel()
	for {
		select {
		case <-ctx.Done():
			return nil // also of the caller: the next step of the start sees it
		case h := <-b.strangers:
			if err := b.askStranger(h); err != nil {
				return err
			}
		}
	}
}

// askStranger returns why this broker must not go on, by the word of one that it does not know; nil if that does not know it either.
func (b *Broker) askStranger(h raftnet.PeerHello) error {
	if checkAdvertised(h.Addr, true) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(b.ctx, probeLimit)
	defer cancel()
	_, reject, err := b.net.Probe(ctx, h.Addr)
	if err != nil || reject == nil || reject.Code != raftnet.RejectWipedDirectory && reject.Code != raftnet.RejectRetired {
		return nil
	}
	return b.rejected(h.Broker, *reject)
}

// watchStrangers goes on with that while the broker runs: the network may have been cut at the start.
func (b *Broker) watchStrangers() {
	for {
		var h raftnet.PeerHello
		select {
		case <-b.ctx.Done():
			return
		case h = <-b.strangers:
		}
		for b.isRival(h) { // it is asked again, for it stops calling when its cluster has replaced this broker
			if !wait.For(b.ctx, askStrangersEvery) {
				return
			}
		}
		if !wait.For(b.ctx, askStrangersEvery) {
			return
		}
	}
}

// isRival asks a stranger, and notes whether it is of another cluster that this broker belonged to. That ends this broker unless it has topics
// of users: then nobody can tell which of the two clusters is the one that counts.
func (b *Broker) isRival(h raftnet.PeerHello) bool {
	err := b.askStranger(h)
	switch {
	case err == nil:
	case !slices.ContainsFunc(b.meta.Image().Topics(), b.ofUsers):
		b.fail(err)
	default:
		b.rival.Store(uint64(h.Broker))
		b.log.Error("there are two clusters of this name, and both have topics: stop one of them", "error", err)
		return true
	}
	b.rival.Store(0)
	return false
}

// fillRival adds the broker of the other cluster to those that a status has. Not if this cluster has its ID too: it would count as missing.
func (b *Broker) fillRival(s *wire.ClusterStatus) {
	id := protocol.BrokerID(b.rival.Load())
	if id != 0 && !slices.ContainsFunc(s.Peers, func(p wire.PeerView) bool { return p.Broker == id }) {
		s.Peers = append(s.Peers, wire.PeerView{Broker: id, State: wire.PeerRival})
	}
}

// ofUsers reports whether a topic is none of those that a cluster makes by itself.
func (b *Broker) ofUsers(t *meta.Topic) bool {
	return t.Name != b.cfg.Alarms.Topic && t.Name != b.cfg.Auth.AuditTopic
}

// warnOfShortMembers says in time what would happen if this broker lost its disk: its configuration would found a cluster.
func (b *Broker) warnOfShortMembers() {
	var others []string
	for id, p := range b.dir.id.Peers {
		if id != b.cfg.Broker {
			others = append(others, p.Raft)
		}
	}
	if len(b.cfg.Join) > 0 || len(b.cfg.Members) > 1 {
		return
	}
	if len(others) == 0 {
		if b.founds && b.cfg.Broker > 1 {
			b.log.Warn("this broker founds a cluster of its own, since join is not set. To add it to a running one, stop it, delete data_dir and set join",
				"data_dir", b.cfg.DataDir)
		}
		return
	}
	slices.Sort(others)
	b.log.Warn("members names this broker alone: if data_dir is ever lost, it will found a second, empty cluster. Set join to the Raft addresses of others",
		"join", others)
}

// warnOfOwnCluster tells a broker that once started alone, and is given others now, that it stays alone. It is not refused: the others may
// have left.
func (b *Broker) warnOfOwnCluster() {
	id := &b.dir.id
	if id.formed() && len(id.Founders) == 1 && len(id.Peers) == 1 && (len(b.cfg.Join) > 0 || len(b.cfg.Members) > 1) {
		b.log.Warn("this broker stays a cluster of its own, which it founded at its first start: members and join count only then. To make it one of "+
			"those brokers, stop it and delete data_dir, with all its topics", "data_dir", b.cfg.DataDir)
	}
}
