//go:build !faults

package fsm

import (
	"github.com/trunkline/trunkline/internal/state"
)

// plantedReuse and plantedOldEpoch are where builds with the tag faults break a promise.
func (a *applier) plantedReuse() error { return nil }

func (a *applier) plantedOldEpoch(state.Command) error { return nil }
