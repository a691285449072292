package network

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/internal/localcluster"
)

const (
	// farWay is how much longer each direction between two brokers takes, about that between continents.
	farWay = 100 * time.Millisecond
	// farKnown is when brokers know how far they are: they look twice a second and believe the lowest of four.
	farKnown = 3 * time.Second
)

// farKillKind kills victims while all brokers are far from each other, and starts them there.
var farKillKind = fault.Kind{Name: "far-kill", Traits: fault.Proxies, New: func(s *fault.Stage) fault.Fault {
	return fault.During{Outer: Far(s, "far-kill", farWay), Inner: lateKill{}}
}}

// lateKill lets the brokers notice how far they are, and kills.
type lateKill struct{ fault.Kill }

func (lateKill) Inject(ctx context.Context, c *localcluster.Cluster, victims []int) error {
	if err := testbed.Sleep(ctx, farKnown); err != nil {
		return err
	}
	return fault.KillAll(ctx, c, victims)
}
