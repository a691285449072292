package oidc

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// The provider's keys are fetched every refreshInterval, and every refreshRetry after a failure.
const refreshInterval, refreshRetry = time.Minute, 5 * time.Second

// Run keeps the provider's keys up to date until ctx is done. It fetches them at once, so that a wrong configuration
// shows before the first user logs in, and so that a cached key that has been withdrawn stops being accepted.
func (v *Verifier) Run(ctx context.Context) {
	for pause := time.Duration(0); wait.For(ctx, pause); {
		err := v.Refresh(ctx)
		if err != nil && pause != refreshRetry && ctx.Err() == nil {
			v.cfg.Log.Warn("cannot fetch the keys of the identity provider; known keys stay in use", "error", err)
		}
		if pause = refreshInterval; err != nil {
			pause = refreshRetry
		}
	}
}
