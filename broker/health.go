package broker

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/trunkline/trunkline/broker/internal/cluster/liveness"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/cluster/recovery"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// Bounds of what counts as alive. They are long after everything that the brokers do about a slow broker among themselves, because a
// supervisor has one answer only: to end the process.
const (
	// pingsLate is how long ago the newest ping may have been sent. The goroutine that sends them waits for nothing but locks.
	pingsLate = 10 * time.Second
	// diskHangs is how long one write to the Raft log may take. The leaderships are gone after stalledDisk; this long means that
	// nothing will come of it, or that the journal has a defect.
	diskHangs = time.Minute
)

// Ready returns nil if the broker can serve clients: the metadata has a leader, the broker is registered, and its
// replicas are running. Otherwise the error says what is missing.
func (b *Broker) Ready() error {
	switch {
	case b.Standby():
		return errStandby
	case b.draining.Load():
		return errors.New("draining")
	case b.meta.Leader() == 0:
		return fmt.Errorf("the metadata shard has no leader: check that a majority of the members are running and can reach this broker at %s", b.self.Raft)
	case !b.members.IsUpgraded():
		return b.members.CheckFounded()
	case !b.members.Registered():
		return errors.New("not registered in the cluster's metadata yet")
	}
	if err := b.gate.Refusal(); err != nil {
		return err
	}
	if err := b.checkIsolation(); err != nil { // It comes first, because the image is current only afterwards.
		return err
	}
	if b.meta.Image().Timeline.SealedFor != "" {
		return errors.New("the cluster is switching to another site")
	}
	if err := b.members.CheckFounded(); err != nil {
		return err
	}
	if err := b.members.CheckAccess(); err != nil {
		return err
	}
	if err := b.members.CheckListeners(); err != nil {
		return err
	}
	if !b.controller.Ready() {
		return errors.New("replicas of this broker are starting")
	}
	return b.certs.CheckExpiry()
}

// CaughtUp returns nil if, as far as this broker is concerned, it is safe to restart another broker. That requires
// three things: the broker is ready, the leader of each of its partitions confirms that the replica has everything
// committed before the call, and no broker that is down leaves one of those partitions without a spare voter. CaughtUp
// waits for the leaders until ctx is done.
//
// [Broker.Ready] does not require this, because it steers clients and supervisors. A broker that lags on a few
// partitions still serves all the others, and taking it out of service would make the lag worse.
func (b *Broker) CaughtUp(ctx context.Context) error {
	if b.Standby() {
		return following(b.standby.Load().Status())
	}
	if err := b.Ready(); err != nil {
		return err
	}
	if err := checkRecovered(b.recovering()); err != nil {
		return err
	}
	if err := b.controller.CaughtUp(ctx); err != nil {
		return err
	}
	var down []protocol.BrokerID
	for _, v := range b.detector.Views() {
		if v.State != liveness.Alive {
			down = append(down, v.Broker)
		}
	}
	return b.controller.Redundant(down)
}

// Synced returns nil if the broker is ready, and its replicas have caught up once since it started. It suits a readiness
// probe that both paces a rolling update and steers clients: unlike [Broker.CaughtUp], it keeps passing when another
// broker stops or a replica lags. Until its first success, it waits for the leaders until ctx is done.
//
// Offline partitions do not count, or one of them would keep clients from all brokers that have restarted. Whoever is
// about to stop a broker must therefore still ask the others for CaughtUp.
//
// A standby is synced once it has caught up with the archive, although it is not ready.
func (b *Broker) Synced(ctx context.Context) error {
	if s := b.standby.Load(); s != nil {
		if status := s.Status(); !status.Synced {
			return following(status)
		}
		return nil
	}
	if err := b.Ready(); err != nil || b.synced.Load() {
		return err
	}
	mayRecover := func(s recovery.Status) bool { return !s.Offline || s.TP == meta.Metadata }
	if err := checkRecovered(xslices.Filter(b.recovering(), mayRecover)); err != nil {
		return err
	}
	if err := b.controller.CaughtUpWhereOnline(ctx); err != nil {
		return err
	}
	b.synced.Store(true)
	return nil
}

func checkRecovered(waiting []recovery.Status) error {
	if len(waiting) > 0 {
		return fmt.Errorf("%d replicas are damaged or outdated and have not recovered yet, for example because %s", len(waiting), waiting[0].Reason)
	}
	return nil
}

// HasMetadataLeader reports whether this broker knows which broker leads the metadata.
func (b *Broker) HasMetadataLeader() bool { return !b.Standby() && b.meta.Leader() != 0 }

// Alive returns nil if every essential part of the broker responds before ctx is done. Otherwise the error names the
// part that does not, and only restarting the process helps. Use Alive for a watchdog and [Broker.Ready] for a load
// balancer. A broker is alive even if it cannot serve because other brokers are down or its disk is full or slow. Alive
// does not check the network, which a restart would not repair.
//
// Concurrent calls share one check. A check that hangs outlives both ctx and [Broker.Close].
func (b *Broker) Alive(ctx context.Context) error { return b.probe.check(ctx) }

// probeTargets lists the parts that Alive checks. Each check takes the locks that the part's work takes.
func (b *Broker) probeTargets() []probeTarget {
	return []probeTarget{
		{"liveness", func() error { return notOlder("ping", b.detector.SincePing(), pingsLate) }},
		{"the metadata", func() error { b.meta.Image(); b.meta.Leader(); return nil }},
		{"the controller", func() error { b.controller.Health(); return nil }}, // asks Raft about each replica
		{"the sessions", func() error { b.server.Connections(); return nil }},
		{"the Raft log", func() error { return notOlder("unfinished write", b.node.StalledFor(), diskHangs) }},
	}
}

func notOlder(what string, age, limit time.Duration) error {
	if age <= limit {
		return nil
	}
	return fmt.Errorf("its %s is %v old, and %v is the limit", what, age.Round(time.Second), limit)
}

// probeTarget is a part that must respond. ask may hang.
type probeTarget struct {
	name string
	ask  func() error
}

// livenessProbe checks the parts in turn. It uses at most one goroutine, however many callers wait and however long a
// part hangs.
type livenessProbe struct {
	parts  []probeTarget
	rounds singleflight.Group
	asked  atomic.Pointer[probeStep] // the newest one
}

type probeStep struct {
	part string
	at   time.Time
}

func (p *livenessProbe) check(ctx context.Context) error {
	select {
	case res := <-p.rounds.DoChan("", p.round):
		return res.Err
	case <-ctx.Done():
		q := p.asked.Load()
		if q == nil {
			return fmt.Errorf("nothing was asked yet: %w", ctx.Err())
		}
		return fmt.Errorf("%s has not answered for %v", q.part, time.Since(q.at).Round(time.Millisecond))
	}
}

func (p *livenessProbe) round() (any, error) {
	for _, part := range p.parts {
		p.asked.Store(&probeStep{part.name, time.Now()})
		if err := part.ask(); err != nil {
			return nil, fmt.Errorf("%s: %w", part.name, err)
		}
	}
	return nil, nil
}
