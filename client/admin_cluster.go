package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// SetBrokerState changes what may be placed on a broker. A drained broker hands over its leaderships and receives no
// new replicas, which is useful for upgrades and repairs. A leaving broker is emptied and then retired, and its ID can
// never be reused; until it is empty, setting [protocol.BrokerActive] cancels the removal. The call returns once the
// state has changed. Leaders and replicas move afterwards; see [Admin.Moves].
//
// Removal fails with code too_many_replicas if too few active brokers would remain for a topic or for the cluster's
// metadata. An unknown or retired broker results in [ErrNotFound].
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

// ResumeRetention ends the pause of retention with which a restored copy, or a cluster that has returned to an earlier
// time, begins. The cluster then deletes whatever has expired since that time. The call is safe to repeat.
func (a *Admin) ResumeRetention(ctx context.Context) error {
	if _, _, err := a.c.cluster.Do(ctx, &wire.Request{ResumeRetention: &wire.ResumeRetention{}}); err != nil {
		return fmt.Errorf("trunkline: resume retention: %w", a.c.closedOr(err))
	}
	return nil
}

// RaiseLevel raises the cluster's level, which determines the formats that brokers may write and send to each other,
// and returns the resulting level. The level is never lowered, and requesting one that the cluster has already passed
// succeeds. Afterwards the cluster cannot be downgraded to a release that does not support the level.
//
// The call fails with code invalid_request unless every broker is running and supports the level.
// [Admin.ClusterStatus] reports which levels each broker supports.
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

// Moves lists the replica moves in progress, sorted by ID, as known to the broker that responds.
func (a *Admin) Moves(ctx context.Context) ([]Move, error) {
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{ListMoves: &wire.ListMoves{}})
	if err == nil && resp.ListMoves == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: list moves: %w", a.c.closedOr(err))
	}
	return xslices.Map(resp.ListMoves.Moves, moveOf), nil
}

// Move is a change in progress to one partition's replicas. The broker Add gains a replica, and the broker Remove loses
// one.
type Move struct {
	ID        uint64
	Topic     protocol.TopicID // 0 for the cluster's metadata
	Partition protocol.Partition
	Add       protocol.BrokerID // 0 if no replica is added
	Remove    protocol.BrokerID // 0 if no replica is removed
	Undo      bool              // the move is being rolled back
}

// Plan describes the replica moves in progress and the steps that will follow.
type Plan struct {
	Moves []MoveProgress // in progress, sorted by ID
	Next  []PlannedStep  // in order, at most 300
	// LeftOut is a lower bound on the number of steps omitted from Next.
	LeftOut int
	Notes   []string // explanations of what is waiting or cannot be done
	// Planner is the broker that supplied Next and Notes. It is the metadata leader if that responded; otherwise
	// Guessed is set.
	Planner protocol.BrokerID
	Guessed bool
	// Silent lists the brokers that did not respond. The progress of the moves that they lead is unknown.
	Silent []protocol.BrokerID
}

// MoveProgress describes a move and its progress.
type MoveProgress struct {
	Move
	Leader protocol.BrokerID // the partition's leader; if it did not respond, this and the next four are zero
	Step   string            // what the leader is doing or waiting for
	Since  time.Duration     // time since this leader started working on the move
	Last   uint64            // index of the last entry in the leader's log
	Match  uint64            // index up to which the new replica matches that log
	// Bytes is the size of the leader's replica, and Copied is the size of the new one. Copied is zero while a snapshot
	// is being received.
	Bytes, Copied uint64
}

// PlannedStep is a step that the cluster will take.
type PlannedStep struct {
	Action    string // "begin" or "undo" (a move), "retire" (a broker), "prefer" (another leader)
	Topic     string // empty for the cluster's metadata and for "retire"
	Partition protocol.Partition
	Add       protocol.BrokerID // 0 if no replica is added
	Remove    protocol.BrokerID // 0 if no replica is removed
	Broker    protocol.BrokerID // the broker to retire, or the preferred leader
	Reason    string
}

// ClusterPlan returns the moves in progress and the planned steps. It queries every broker, because each partition's
// leader knows the progress of its move and only the metadata leader knows what comes next. Brokers that do not respond
// within two seconds are listed in Plan.Silent. The call fails if none responds.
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

// merge combines the brokers' answers. The moves come from the newest metadata, and the rest from the planner.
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
