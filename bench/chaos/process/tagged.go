package process

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/internal/localcluster"
)

const (
	hitLimit = 20 * time.Second // until a point is passed under load
	hitPoll  = 2 * time.Millisecond
)

// passes waits until a point of a broker has acted more often than before, and returns how much more.
func passes(ctx context.Context, c *localcluster.Cluster, id int, point string, before int64) (more int64, err error) {
	err = fault.Poll(ctx, hitLimit, hitPoll, func(ctx context.Context) error {
		n, err := fault.FailpointHits(ctx, c, id, point)
		if more = n - before; err == nil && more <= 0 {
			return fmt.Errorf("broker %d did not pass %s", id, point)
		}
		return fault.Final(err)
	})
	return more, err
}
