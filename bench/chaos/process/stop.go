package process

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// stop is SIGSTOP: the process does nothing, its connections and its disk stay, and it wakes up in a later world.
type stop struct{ *fault.Tally }

var stopKind = fault.Kind{Name: "stop", New: func(s *fault.Stage) fault.Fault { return &stop{s.Tally("")} }}

func (s *stop) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	return fault.Each(victims, func(id int) error { return fault.Freeze(ctx, c, id) })
}

func (s *stop) Prove(_ context.Context, c *localcluster.Cluster, victims []int) error {
	for _, id := range victims {
		b, err := c.Broker(id)
		if err != nil {
			return err
		}
		standing, err := fault.Stopped(b.PID)
		if err == nil && !standing {
			err = fmt.Errorf("broker %d (pid %d) runs after SIGSTOP", id, b.PID)
		}
		if err != nil {
			return err
		}
		s.Count("stopped", 1)
	}
	return nil
}

func (s *stop) Recover(_ context.Context, c *localcluster.Cluster, victims []int) error {
	return fault.Each(victims, c.Resume)
}
