//go:build !faults

package fsm

import (
	"github.com/trunkline/trunkline/internal/engine/state"
)

// injectedReuse and injectedOldEpoch are where builds with the tag faults break a promise.
func (a *applier) injectedReuse() error { return nil }

func (a *applier) injectedOldEpoch(state.Command) error { return nil }
