package partition

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// SetSealed seals or unseals the partition, and returns when that is applied here. It needs Raft's leadership but no
// epoch, because a leader cannot begin one while the partition is sealed. It does nothing if the state here is as wanted.
func (p *Partition) SetSealed(ctx context.Context, sealed bool) error {
	p.mu.Lock()
	leads, notLeader := p.term != nil, p.notLeader()
	p.mu.Unlock()
	switch {
	case !leads:
		return notLeader
	case p.fsm.Sealed() == sealed:
		return nil
	case p.cfg.Version() < state.VersionSafeguards:
		return protocol.Errorf(protocol.CodeUnavailable, "the cluster's level does not allow sealing partition %s", p.cfg.TP)
	}
	cmd := state.Unseal()
	if sealed {
		cmd = state.Seal()
	}
	proposal, err := p.cfg.Node.Propose(p.cfg.Shard, cmd)
	if err != nil {
		return protocol.Errorf(protocol.CodeUnavailable, "partition %s accepts no proposal: %v", p.cfg.TP, err)
	}
	expire := time.NewTimer(p.cfg.ProposalTimeout)
	defer expire.Stop()
	if r, ok := proposal.Wait(ctx.Done(), expire.C); !ok || r.Outcome != raftnode.Committed {
		return protocol.Errorf(protocol.CodeOutcomeUnknown, "partition %s did not commit the change of its seal in time", p.cfg.TP)
	}
	return nil
}

func (p *Partition) sealedError() *protocol.Error {
	return protocol.Errorf(protocol.CodeUnavailable, "partition %s is sealed while the cluster switches to another site", p.cfg.TP)
}
