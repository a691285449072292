package process

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/cluster"
	"github.com/trunkline/trunkline/bench/failpoints"
)

const (
	hitLimit = 20 * time.Second // until a point is passed under load
	hitPoll  = 2 * time.Millisecond
)

// useTagged makes all brokers run the build with failpoints, which `make faults` puts beside the normal one.
func useTagged(s *fault.Stage) {
	binary := filepath.Join(filepath.Dir(s.Binary), "faults", filepath.Base(s.Binary))
	if _, err := os.Stat(binary); err != nil {
		s.Require(fmt.Errorf("%w: build it with `make faults`", err))
	}
	s.Prepare(func(_ context.Context, spec *cluster.Spec) error {
		spec.Binary = binary
		return nil
	})
}

// setPlan gives all victims a plan.
func setPlan(ctx context.Context, c *cluster.Cluster, victims []int, plan string) error {
	return fault.Each(victims, func(id int) error {
		b, err := c.Broker(id)
		if err == nil {
			err = failpoints.Set(ctx, b.Admin, plan)
		}
		if err != nil {
			return fmt.Errorf("broker %d: failpoints %q: %w", id, plan, err)
		}
		return nil
	})
}

// acted returns how often a point of a broker acted since its start.
func acted(ctx context.Context, c *cluster.Cluster, id int, point string) (int64, error) {
	b, err := c.Broker(id)
	if err != nil {
		return 0, err
	}
	r, err := failpoints.Get(ctx, b.Admin)
	if err != nil {
		return 0, fmt.Errorf("broker %d: %w", id, err)
	}
	return r.Points[point].Acted, nil
}

// passes waits until a point of a broker has acted more often than before, and returns how much more.
func passes(ctx context.Context, c *cluster.Cluster, id int, point string, before int64) (more int64, err error) {
	err = fault.Poll(ctx, hitLimit, hitPoll, func(ctx context.Context) error {
		n, err := acted(ctx, c, id, point)
		if more = n - before; err == nil && more <= 0 {
			return fmt.Errorf("broker %d did not pass %s", id, point)
		}
		return fault.Final(err)
	})
	return more, err
}
