package membership

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/protocol"
)

// betweenKills and everyTen are times from the kill of a leader to the next one, if it has recovered by then; downFor is how long it is
// away.
var (
	betweenKills = fault.Seconds(6, 8)
	everyTen     = fault.Millis(10_000, 10_001)
	downFor      = fault.Millis(0, 800)
)

// growShrink lets brokers join, waits until they have their share of the replicas, and decommissions as many, founders or some that joined.
//
//	join, each -> even -> rest -> each: decommission -> retired -> process ends by itself, and says why -> directory removed -> even
//	|- kills of leaders -|             |- and again, if asked for -|
//
// With outage all other brokers are killed at once when one was retired, before anybody writes to the idle partitions that moved, and must lead
// them again.
//
// Counts, each behind its name: joined, left, founders_left, kills, outages, join_ms (of all), leave_ms and lead_ms (the longest of one), and
// those of operation.
type growShrink struct {
	operation
	by     int        // brokers that join
	kills  fault.Span // from one to the next; zero: none
	outage bool

	killed time.Time // when a leader was killed last
}

func growShrinkKind(name string, how growShrink) fault.Kind {
	return fault.Kind{Name: name, Traits: fault.Members, New: func(s *fault.Stage) fault.Fault {
		g := how
		g.operation = newOperation(s, strings.ReplaceAll(name, "-", "_"), g.change)
		return &g
	}}
}

func (g *growShrink) change(ctx context.Context) error {
	if err := g.beside(ctx, g.grow); err != nil {
		return err
	}
	if err := g.stage.Rest(ctx); err != nil {
		return err
	}
	for range g.by {
		id := g.any()
		if err := g.beside(ctx, func(ctx context.Context) error { return g.retire(ctx, id) }); err != nil {
			return err
		}
		if g.outage {
			if err := g.killOthers(ctx, id); err != nil {
				return err
			}
		}
		if err := g.leave(ctx, id); err != nil {
			return err
		}
	}
	return nil
}

// beside does something while leaders are killed, if that is asked for.
func (g *growShrink) beside(ctx context.Context, do func(context.Context) error) error {
	if g.kills == (fault.Span{}) {
		return do(ctx)
	}
	killing, still := context.WithCancel(ctx)
	defer still()
	killed := make(chan error, 1)
	random := rand.New(rand.NewPCG(g.random.Uint64(), 1))
	go func() { killed <- g.killLeaders(ctx, killing, random) }()
	err := do(ctx)
	still()
	return errors.Join(err, <-killed)
}

// grow lets brokers join, one after the other, and waits until all have their share.
func (g *growShrink) grow(ctx context.Context) error {
	begun := time.Now()
	for range g.by {
		if err := g.join(ctx); err != nil {
			return err
		}
	}
	err := g.even(ctx)
	g.Most("join_ms", time.Since(begun).Milliseconds())
	return err
}

// retire decommissions a broker.
func (g *growShrink) retire(ctx context.Context, id int) error {
	begun := time.Now()
	if err := g.Restate(ctx, id, protocol.BrokerLeaving); err != nil {
		return err
	}
	err := g.retired(ctx, id)
	g.Most("leave_ms", time.Since(begun).Milliseconds())
	return err
}

// killOthers kills all brokers but one that was retired, at once, and waits until they lead every idle partition.
func (g *growShrink) killOthers(ctx context.Context, retired int) error {
	ids := fault.Without(fault.IDs(g.Cluster.Brokers()), retired)
	if err := fault.KillAll(ctx, g.Cluster, ids); err != nil {
		return err
	}
	g.Count("outages", 1)
	if err := fault.Spawn(g.Cluster, ids); err != nil {
		return err
	}
	if err := fault.Ready(ctx, g.Cluster, ids); err != nil {
		return err
	}
	took, err := g.stage.Idle.Leads(ctx, time.Now(), 1)
	g.Most("lead_ms", took.Milliseconds())
	return g.Blame(ctx, err)
}

// farewell is what a broker says that was retired, while it ran or when it started.
var farewell = regexp.MustCompile(`was decommissioned|was retired`)

// leave waits until the process of a retired broker has ended by itself, removes it and waits until all is even.
func (g *growShrink) leave(ctx context.Context, id int) error {
	err := g.within(ctx, exitLimit, func(context.Context) error {
		if b, err := g.Cluster.Broker(id); err != nil || b.PID != 0 {
			return errors.Join(err, fmt.Errorf("broker %d (pid %d) was retired and runs", id, b.PID))
		}
		state, err := g.Cluster.LastExit(id)
		if err == nil && (!state.Exited() || state.ExitCode() == 0) {
			err = fmt.Errorf("broker %d ended with %v, not by itself with a code", id, state)
		}
		return err
	})
	if err != nil {
		return err
	}
	text, err := os.ReadFile(g.Cluster.Log(id))
	if err != nil {
		return err
	}
	if !farewell.Match(text) {
		g.Violation("broker %d was retired and ended, and its log does not say why: %s", id, g.Cluster.Log(id))
	}
	if err := g.removed(id); err != nil {
		return err
	}
	g.Count("left", 1)
	if id <= g.stage.Brokers {
		g.Count("founders_left", 1)
	}
	return g.even(ctx)
}

// killLeaders kills the leader of a partition again and again, the first at once, unless one was killed a moment ago, and each when the one
// before has caught up, until killing ends. The brokers run then.
func (g *growShrink) killLeaders(ctx, killing context.Context, random *rand.Rand) error {
	for testbed.Sleep(killing, g.kills.Draw(random)-time.Since(g.killed)) == nil {
		g.killed = time.Now()
		d, err := g.Admin().DescribeTopic(ctx, fault.Topic)
		if err != nil {
			return err
		}
		id := int(d.Partitions[random.IntN(len(d.Partitions))].Leader)
		if id == 0 {
			continue
		}
		if err := g.killOne(ctx, id, downFor.Draw(random)); err != nil {
			if b, serr := g.status(ctx, id); b != nil || serr != nil { // else it was retired meanwhile
				return errors.Join(err, serr)
			}
		}
	}
	return ctx.Err()
}

// killOne kills a broker, starts it after some time and waits until it has caught up.
func (g *growShrink) killOne(ctx context.Context, id int, down time.Duration) error {
	if err := g.Cluster.Kill(ctx, id); err != nil {
		return err
	}
	g.Count("kills", 1)
	if err := testbed.Sleep(ctx, down); err != nil {
		return err
	}
	if err := g.Cluster.Start(ctx, id); err != nil {
		return err
	}
	return g.caughtUp(ctx)
}
