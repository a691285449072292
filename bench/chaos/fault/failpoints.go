package fault

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/trunkline/trunkline/bench/failpoints"
	"github.com/trunkline/trunkline/internal/localcluster"
)

// UseFailpoints makes all brokers run the build with failpoints, which `make faults` puts beside the normal one.
func UseFailpoints(s *Stage) {
	binary := filepath.Join(filepath.Dir(s.Binary), "faults", filepath.Base(s.Binary))
	if _, err := os.Stat(binary); err != nil {
		s.Require(fmt.Errorf("%w: build it with `make faults`", err))
	}
	s.Prepare(func(_ context.Context, spec *localcluster.Spec) error {
		spec.Binary = binary
		return nil
	})
}

// SetFailpoints gives all victims a plan.
func SetFailpoints(ctx context.Context, c *localcluster.Cluster, victims []int, plan string) error {
	return Each(victims, func(id int) error {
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

// FailpointHits returns how often a point of a broker acted since its start.
func FailpointHits(ctx context.Context, c *localcluster.Cluster, id int, point string) (int64, error) {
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
