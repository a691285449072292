package partition

import (
	"context"
	"errors"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// maxHistoryTrims bounds the commands with which one turn trims the history.
const maxHistoryTrims = 16

// trimHistory makes the replicas forget what Config.History does not keep, if this one leads.
func (p *Partition) trimHistory() {
	limits := p.cfg.History
	if p.cfg.RetentionPaused() || !p.cfg.SteadyKnown() {
		limits.AgeMillis = 0
	}
	if _, _, leading := p.Leading(); !leading || !p.fsm.HistoryExceeds(limits, p.cfg.Steady().UnixMilli()) {
		return
	}
	ctx, cancel := context.WithTimeout(p.ctx, p.cfg.PendingTimeout)
	defer cancel()
	for range maxHistoryTrims {
		r, err := p.Do(ctx, state.TrimHistory(limits))
		if err != nil && !errors.Is(err, protocol.ErrNotLeader) {
			p.log.Debug("trimming the history failed, and the next turn tries again", "err", err)
		}
		if err != nil || r.A == 0 {
			return
		}
	}
}
