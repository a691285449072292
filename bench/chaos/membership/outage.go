package membership

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/disk"
	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// moveOutage moves replicas of a topic and takes all brokers down at once before anybody writes to it again. One of them stays away until the
// others lead every partition that they have a majority of.
//
//	topic on all brokers but one, filled -> that one gets its share -> outage of all -> all but one start -> they lead -> the last one starts
//
// What was the last entry of each moved partition's log, the removal of a replica, is known to be committed by what brokers have in memory only.
// If it is not known any more after the outage, the replica that is gone counts as a voter.
//
// Counts, each behind its name: outages, lead_ms (the longest time until all but one broker led them).
type moveOutage struct {
	fault.Fault // that takes brokers down
	*fault.Tally
	idle   fault.Idle
	random *rand.Rand
	topics int // made so far
}

// Partitions of the topic and their replicas: on four brokers three replicas move.
const (
	outagePartitions = 4
	outageReplicas   = 3
)

var (
	moveKill     = outageKind("move-kill", fault.Killing)
	movePowerCut = outageKind("move-powercut", disk.PowerCut)
)

func outageKind(name string, down fault.Kind) fault.Kind {
	return fault.Kind{Name: name, Traits: down.Traits, New: func(s *fault.Stage) fault.Fault {
		return &moveOutage{Fault: down.New(s), Tally: s.Tally(strings.ReplaceAll(name, "-", "_")), idle: s.Idle, random: rand.New(rand.NewPCG(s.Seed, 3))}
	}}
}

func (m *moveOutage) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	name := func() string { return fmt.Sprintf("%s-%d", m.Name, m.topics) }
	if m.topics > 0 {
		if err := m.idle.Remove(ctx, name()); err != nil {
			return err
		}
	}
	m.topics++
	if err := m.idle.AddMoved(ctx, name(), outagePartitions, outageReplicas, c.Brokers()); err != nil {
		return err
	}
	m.Count("outages", 1)
	return m.Fault.Inject(ctx, c, victims)
}

func (m *moveOutage) Recover(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	away := victims[m.random.IntN(len(victims))]
	back := fault.Without(victims, away)
	if err := m.Fault.Recover(ctx, c, back); err != nil {
		return err
	}
	if err := fault.Ready(ctx, c, back); err != nil {
		return err
	}
	took, err := m.idle.Leads(ctx, time.Now(), 2)
	if err != nil && ctx.Err() == nil {
		m.Violation("without broker %d: %v", away, err)
	}
	m.Most("lead_ms", took.Milliseconds())
	return errors.Join(ctx.Err(), m.Fault.Recover(ctx, c, []int{away}))
}
