package client

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
)

// contextErr is why a caller's context has ended. errors.Is finds context.Canceled or context.DeadlineExceeded in it, whatever cause the caller gave.
func contextErr(ctx context.Context) error { return cluster.ContextErr(ctx) }

// minCloseTime is how long a Close may still talk to brokers when its context has ended. Programs close with the context that a signal has ended.
const minCloseTime = time.Second

// closeContext returns a context that ends with ctx, but not within the next moment.
func closeContext(ctx context.Context) (context.Context, context.CancelFunc) {
	out, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	earliest := time.Now().Add(minCloseTime)
	stop := context.AfterFunc(ctx, func() {
		t := time.NewTimer(time.Until(earliest))
		defer t.Stop()
		select {
		case <-t.C:
			cancel(contextErr(ctx))
		case <-out.Done():
		}
	})
	return out, func() {
		stop()
		cancel(nil)
	}
}
