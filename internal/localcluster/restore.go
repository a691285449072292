package localcluster

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

const progressEvery = 5 * time.Second

// Restores reports whether the brokers copy an archive, which can take any time.
func (s Spec) Restores() bool { return s.Config["restore.url"] != "" }

// resumes reports whether spec asks for the restore that the cluster has begun.
func (c *Cluster) resumes(spec Spec) bool {
	return spec.Restores() && maps.Equal(spec.Config, c.state.Config) && spec.Brokers == len(c.state.Brokers)
}

// awaitRestore waits until all brokers are ready. It watches them together, because the others would wait for ever for
// one that has failed.
func (c *Cluster) awaitRestore(ctx context.Context, progress func(string)) error {
	for reported := time.Now(); wait.For(ctx, 100*time.Millisecond); {
		var waiting []string
		for _, b := range c.Brokers() {
			if b.PID == 0 {
				return fmt.Errorf("broker %d ended while restoring: %s", b.ID, c.lastLine(b.ID))
			}
			if err := ready(ctx, b.Admin); err != nil {
				waiting = append(waiting, fmt.Sprintf("broker %d: %v", b.ID, err))
			}
		}
		if len(waiting) == 0 {
			return nil
		}
		if progress != nil && time.Since(reported) >= progressEvery {
			reported = time.Now()
			for _, line := range waiting {
				progress(line)
			}
		}
	}
	return fmt.Errorf("the restore is unfinished, and the same command resumes it: %w", ctx.Err())
}
