package process

import (
	"context"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// lasting is a plan that is in force while the fault holds; its victims live on. Plans take turns.
type lasting struct {
	*fault.Tally // counts under name how often the point acted
	name         string
	plans        []string
	point        string // that must act

	turn   int
	before map[int]int64 // acts of the victims until now
}

var (
	// slowFsync makes each fsync of the victims 50 ms longer.
	slowFsync = lastingKind("slow-fsync", "fs.datasync", "fs.sync=delay:50ms;fs.datasync=delay:50ms")
	// clock puts the wall clock of the victims an hour forward and an hour back in turns. Each ping to the other brokers reads it.
	clock = lastingKind("clock", "clock", "clock=offset:+1h", "clock=offset:-1h")
)

func lastingKind(name, point string, plans ...string) fault.Kind {
	return fault.Kind{Name: name, New: func(s *fault.Stage) fault.Fault {
		fault.UseFailpoints(s)
		return &lasting{Tally: s.Tally(""), name: name, plans: plans, point: point}
	}}
}

func (f *lasting) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	f.before = map[int]int64{}
	for _, id := range victims {
		n, err := fault.FailpointHits(ctx, c, id, f.point)
		if err != nil {
			return err
		}
		f.before[id] = n
	}
	plan := f.plans[f.turn%len(f.plans)]
	f.turn++
	return fault.SetFailpoints(ctx, c, victims, plan)
}

// Prove shows that the point acted, and waits for that if the fault held for a moment only.
func (f *lasting) Prove(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	return fault.Each(victims, func(id int) error {
		n, err := passes(ctx, c, id, f.point, f.before[id])
		f.Count(f.name, max(0, n))
		return err
	})
}

func (f *lasting) Recover(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	return fault.SetFailpoints(ctx, c, victims, "")
}
