package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// SetBrokerState changes what may be placed on a broker. A drained broker gives its leaderships away and gets no
// replicas: for upgrades and repairs. A leaving one is emptied and then retired, and its ID can never be used again;
// until it is empty, protocol.BrokerActive takes that back. The call returns when the state is changed; leaders and
// replicas follow, see Moves.
//
// Leaving is refused with code too_many_replicas when the active brokers that stay are too few for some topic or for the
// cluster's metadata. A broker that is not known, or was retired, is ErrNotFound.
func (a *Admin) SetBrokerState(ctx context.Context, broker protocol.BrokerID, state protocol.BrokerState) error {
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{
		SetBrokerState: &wire.SetBrokerState{Broker: broker, State: state},
	})
	if err == nil && resp.SetBrokerState == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return fmt.Errorf("trunkline: make broker %d %s: %w", broker, state, a.c.closedOr(err))
	}
	return nil
}

// RaiseLevel raises the level of the cluster, which says what its brokers may write and send each other, and returns the level that it has
// then. It is never lowered, and a level that the cluster is past succeeds. Afterwards there is no way back to a release that does not
// understand it.
//
// It is refused with code invalid_request unless every broker runs and understands the level, and with code unsupported by a broker of a
// release before there were levels. ClusterStatus tells who understands what.
func (a *Admin) RaiseLevel(ctx context.Context, level protocol.Level) (protocol.Level, error) {
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{RaiseLevel: &wire.RaiseLevel{Level: level}})
	if err == nil && resp.RaiseLevel == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return 0, fmt.Errorf("trunkline: raise the cluster to level %d: %w", level, a.c.closedOr(err))
	}
	return resp.RaiseLevel.Level, nil
}

// Moves lists the moves of replicas that are under way, by ID, as the broker that answers knows them.
func (a *Admin) Moves(ctx context.Context) ([]Move, error) {
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{ListMoves: &wire.ListMoves{}})
	if err == nil && resp.ListMoves == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: list moves: %w", a.c.closedOr(err))
	}
	out := make([]Move, 0, len(resp.ListMoves.Moves))
	for _, m := range resp.ListMoves.Moves {
		out = append(out, moveOf(m))
	}
	return out, nil
}

// Move is a change of the replicas of one partition that is under way: the broker Add gets a replica, and the one on Remove
// goes.
type Move struct {
	ID        uint64
	Topic     protocol.TopicID // 0: the cluster's metadata
	Partition protocol.Partition
	Add       protocol.BrokerID // 0: none
	Remove    protocol.BrokerID // 0: none
	Undo      bool              // it is being taken back
}

// Plan is what is under way in the cluster and what comes next.
type Plan struct {
	Moves []MoveProgress // under way, by ID
	Next  []PlannedStep  // in order, at most 300
	// LeftOut says how many more steps at least are to come.
	LeftOut int
	Notes   []string // sentences: what waits or cannot be done, and why
	// Planner is the broker that Next and Notes are from: the leader of the metadata if it answered, else one that only guesses.
	Planner protocol.BrokerID
	Guessed bool
	// Silent are the brokers that did not answer: of moves that they lead nothing is known but that they are under way.
	Silent []protocol.BrokerID
}

// MoveProgress is a move and how far it is.
type MoveProgress struct {
	Move
	Leader protocol.BrokerID // who makes it: the leader of the partition; 0: it did not answer, and Step, Since, Last and Match are zero
	Step   string            // what it does or waits for
	Since  time.Duration     // since this leader took it up
	Last   uint64            // index of the last entry of the leader's log
	Match  uint64            // up to which the new replica has it
	// Bytes are those of the leader's replica, Copied those of the new one. While a snapshot is received it has none yet.
	Bytes, Copied uint64
}

// PlannedStep is something that comes next.
type PlannedStep struct {
	Action    string // begin (a move), undo (a move), retire (a broker) or prefer (another leader)
	Topic     string // empty for the cluster's metadata, and for retire
	Partition protocol.Partition
	Add       protocol.BrokerID // 0: none
	Remove    protocol.BrokerID // 0: none
	Broker    protocol.BrokerID // who is retired, or is to lead
	Reason    string
}

// ClusterPlan asks every broker, because nobody knows everything: who leads a partition knows how its move gets on, and who leads the
// metadata knows what comes next. Brokers that do not answer within two seconds are listed; if none answers, that is the error.
func (a *Admin) ClusterPlan(ctx context.Context) (*Plan, error) {
	answers := a.broadcast(ctx, a.brokers(), &wire.Request{ClusterPlan: &wire.ClusterPlanRequest{}})
	var plans []*wire.ClusterPlan
	out := &Plan{}
	var last error
	for _, b := range slices.Sorted(maps.Keys(answers)) {
		switch ans := answers[b]; {
		case ans.err != nil:
			out.Silent, last = append(out.Silent, b), ans.err
		case ans.resp.ClusterPlan == nil:
			out.Silent, last = append(out.Silent, b), errEmptyResponse
		default:
			plans = append(plans, ans.resp.ClusterPlan)
		}
	}
	if ctx.Err() != nil {
		last = contextErr(ctx)
	}
	if len(plans) == 0 {
		return nil, fmt.Errorf("trunkline: cluster plan: %w", a.c.closedOr(cmp.Or(last, errEmptyResponse)))
	}
	out.merge(plans)
	return out, nil
}

// merge puts the answers together: the moves are those of the newest metadata, the rest is the planner's.
func (p *Plan) merge(plans []*wire.ClusterPlan) {
	newest := slices.MaxFunc(plans, func(x, y *wire.ClusterPlan) int { return cmp.Compare(x.MetadataVersion, y.MetadataVersion) })
	planner := newest
	for _, w := range plans {
		if w.Broker == w.MetadataLeader {
			planner = w
		}
	}
	p.Planner, p.Guessed = planner.Broker, planner.Broker != planner.MetadataLeader
	p.LeftOut, p.Notes = int(planner.LeftOut), planner.Notes
	for _, s := range planner.Next {
		p.Next = append(p.Next, PlannedStep(s))
	}
	for i := range newest.Moves {
		p.Moves = append(p.Moves, mergeMove(newest.Moves[i].Move, plans))
	}
}

// mergeMove adds to a move what its leader and the broker of the new replica know.
func mergeMove(m wire.Move, plans []*wire.ClusterPlan) MoveProgress {
	out := MoveProgress{Move: moveOf(m)}
	for _, w := range plans {
		i, found := slices.BinarySearchFunc(w.Moves, m.ID, func(x wire.MoveProgress, id uint64) int { return cmp.Compare(x.Move.ID, id) })
		if !found {
			continue
		}
		known := &w.Moves[i]
		if known.Leads {
			out.Leader, out.Step, out.Last, out.Match, out.Bytes = w.Broker, known.Step, known.Last, known.Match, known.Bytes
			out.Since = time.Duration(known.SinceMillis) * time.Millisecond
		}
		if w.Broker == m.Add {
			out.Copied = known.Bytes
		}
	}
	return out
}

func moveOf(m wire.Move) Move {
	return Move{ID: m.ID, Topic: m.Topic, Partition: m.Partition, Add: m.Add, Remove: m.Remove, Undo: m.Undo}
}
