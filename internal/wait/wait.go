// Package wait lets time pass, but never beyond the end of a context.
package wait

import (
	"context"
	"fmt"
	"time"
)

// For waits for d, or until ctx ends, and reports whether ctx goes on.
func For(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// Until asks at once, and again after each pause, until the answer is nil. When ctx ends first the error has both its reason and
// the last answer.
func Until(ctx context.Context, pause time.Duration, ask func() error) error {
	for {
		last := ask()
		if last == nil {
			return nil
		}
		if !For(ctx, pause) {
			return fmt.Errorf("%w: %w", last, ctx.Err())
		}
	}
}
