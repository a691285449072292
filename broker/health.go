package broker

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/trunkline/trunkline/broker/internal/liveness"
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

// Ready returns nil when this broker serves: the metadata has a leader, this broker is registered, and the replicas placed here run.
func (b *Broker) Ready() error {
	switch {
	case b.draining.Load():
		return errors.New("draining")
	case b.meta.Leader() == 0:
		return fmt.Errorf("the metadata shard has no leader: is a majority of the members up, and do they reach this broker at %s?", b.self.Raft)
	case !b.members.Registered():
		return errors.New("not registered in the cluster's metadata yet")
	}
	if err := b.members.CheckFounded(); err != nil {
		return err
	}
	if !b.controller.Ready() {
		return errors.New("replicas of this broker are starting")
	}
	return b.certs.CheckExpiry()
}

// CaughtUp returns nil if the broker is Ready and every replica on it has, by the word of its partition's leader, everything that was
// committed before the call, and no broker that is down leaves one of them without a voter to spare: another broker may be restarted
// now as far as this one is concerned. It takes a round to the leaders, at the
// latest until ctx ends.
//
// Ready does not ask for that. It steers clients and supervisors: a broker that lags on a few partitions serves all others, and to take
// it out would make the lag worse.
func (b *Broker) CaughtUp(ctx context.Context) error {
	if err := b.Ready(); err != nil {
		return err
	}
	if waiting := b.recovering(); len(waiting) > 0 {
		return fmt.Errorf("%d replicas are damaged or outdated and have not recovered yet, for example because %s", len(waiting), waiting[0].Reason)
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

// HasMetadataLeader reports whether this broker knows a leader of the metadata.
func (b *Broker) HasMetadataLeader() bool { return b.meta.Leader() != 0 }

// Alive returns nil if every part of the broker that must never stop answers. Otherwise it says which part does not, and only a new
// process helps; ctx bounds how long it waits for an answer. It is what a watchdog wants to know, as Ready is what a load balancer does: a
// broker that cannot serve because the others are down, or because its disk is full or slow, is alive. What it does not see is a
// network that no packet gets through: a new process would not mend that.
//
// It may be called from any goroutine, and from many: they share one round of questions. A round that hangs outlives ctx and Close.
func (b *Broker) Alive(ctx context.Context) error { return b.pulse.feel(ctx) }

// vitalParts lists what is asked. Each question takes the locks that the part's work takes.
func (b *Broker) vitalParts() []vitalPart {
	return []vitalPart{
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

// vitalPart is one part that must answer. ask may hang.
type vitalPart struct {
	name string
	ask  func() error
}

// pulse asks the parts one after the other. At most one goroutine does, however many feel it and however long a part hangs.
type pulse struct {
	parts  []vitalPart
	rounds singleflight.Group
	asked  atomic.Pointer[question] // the newest one
}

type question struct {
	part string
	at   time.Time
}

func (p *pulse) feel(ctx context.Context) error {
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

func (p *pulse) round() (any, error) {
	for _, part := range p.parts {
		p.asked.Store(&question{part.name, time.Now()})
		if err := part.ask(); err != nil {
			return nil, fmt.Errorf("%s: %w", part.name, err)
		}
	}
	return nil, nil
}
