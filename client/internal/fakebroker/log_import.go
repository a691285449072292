package fakebroker

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func (s *session) importLog(ctx context.Context, r *wire.ImportLog) (*wire.ImportPosition, error) {
	p, err := s.leaderReplica(protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition})
	if err != nil {
		return nil, err
	}
	if err := s.n.c.levelCheck(levelNewest, "imports")(); err != nil && r.Action.Restores() {
		return nil, err
	}
	if _, err := state.CheckImported(r); err != nil {
		return nil, err
	}
	result, err := p.Do(ctx, state.ImportLog(r))
	if err != nil {
		return nil, err
	}
	return result.ImportPosition(), nil
}

func (p *partition) applyImport(o state.Op) state.Result {
	var keys keyindex.Store
	if p.keys != nil {
		keys = p.writableKeys()
		defer p.scheduleMaintenance()
	}
	r, batches, err := p.st.ApplyImport(keys, o, time.Now().UnixMilli())
	must(err)
	p.storeAll(batches)
	return r
}

func (r replica) Held() bool {
	defer r.lock()()
	return r.p.st.Held()
}
