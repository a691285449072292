package planner

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/protocol"
)

// failedMoves remembers for a while to which brokers a replica could not be brought though they are alive: the same plan would choose them again. Only
// the leader of the metadata needs to know; a new one may try them once more. A broker that got none of the last few replicas gets no others
// either: each attempt takes long, and there may be thousands. One entry for each move under way and each that failed lately. Safe for concurrent
// use.
type failedMoves struct {
	remember time.Duration

	mu      sync.Mutex
	open    map[uint64]attempt              // under way, by move; guarded by mu
	failed  map[moveTarget]time.Time        // when they were undone; guarded by mu
	excused map[moveTarget]time.Time        // when a full disk first ended a move; guarded by mu
	arrived map[protocol.BrokerID]time.Time // when a broker last got a replica; guarded by mu
	streak  map[protocol.BrokerID]int       // how many failed since; guarded by mu

	generation uint32 // of the cluster's timeline at the last look; guarded by mu
}

// maxFailureStreak is how many replicas in a row a broker did not get that gets no others.
const maxFailureStreak = 2

// attempt is a move that brings a replica to a broker.
type attempt struct {
	tp protocol.TopicPartition
	moveTarget
	full      bool // the broker's disk was nearly full meanwhile
	overruled bool // an operator drained or decommissioned the broker, or recovered the cluster, meanwhile
}

// moveTarget is a replica of a shard on a broker.
type moveTarget struct {
	shard  uint64
	broker protocol.BrokerID
}

func newFailedMoves(l Limits) *failedMoves {
	return &failedMoves{
		remember: l.RepairAfter, open: make(map[uint64]attempt), failed: make(map[moveTarget]time.Time), excused: make(map[moveTarget]time.Time),
		arrived: make(map[protocol.BrokerID]time.Time), streak: make(map[protocol.BrokerID]int),
	}
}

// begin takes in a move that was begun: it may be undone before the next look.
func (t *failedMoves) begin(move uint64, a Action) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open[move] = attempt{tp: a.TP, moveTarget: moveTarget{a.Shard, a.Add}}
}

// observe takes in which moves are under way at now, and what became of those that are no more. Whoever is not fit explains why a move to it was
// undone, and is no choice as long as that lasts. A full disk explains it only once, because the replica itself may fill that disk.
func (t *failedMoves) observe(now time.Time, im *meta.Image, fit, full func(protocol.BrokerID) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.failed, func(_ moveTarget, at time.Time) bool { return now.Sub(at) >= t.remember })
	if len(t.open) == 0 { // The second attempt may take longer than a failure is remembered.
		maps.DeleteFunc(t.excused, func(_ moveTarget, at time.Time) bool { return now.Sub(at) >= t.remember })
	}
	maps.DeleteFunc(t.arrived, func(_ protocol.BrokerID, at time.Time) bool { return now.Sub(at) >= t.remember })
	recovered := im.Timeline.Generation != t.generation
	t.generation = im.Timeline.Generation
	next := make(map[uint64]attempt)
	for _, mv := range im.Moves() {
		if p, _ := im.Placement(mv.TP); p.Reassignment != nil {
			delete(t.open, mv.ID) // an operator may cancel it, which says nothing about its broker
		} else if mv.Add.Broker != 0 {
			before, known := t.open[mv.ID]
			target, _ := im.Broker(mv.Add.Broker)
			next[mv.ID] = attempt{
				tp: mv.TP, moveTarget: moveTarget{mv.Shard, mv.Add.Broker},
				full:      before.full || full != nil && full(mv.Add.Broker),
				overruled: before.overruled || known && recovered || target.State != meta.Active,
			}
		}
	}
	for id, a := range t.open {
		if _, still := next[id]; still {
			continue
		}
		if p, there := im.Placement(a.tp); there {
			if _, arrived := p.On(a.broker); arrived {
				t.arrived[a.broker] = now
			} else if a.full && t.excused[a.moveTarget].IsZero() {
				t.excused[a.moveTarget] = now
			} else if fit(a.broker) && !a.overruled && !recovered {
				t.failed[a.moveTarget] = now
			}
		}
	}
	t.open = next
	clear(t.streak)
	for f, at := range t.failed {
		if at.After(t.arrived[f.broker]) {
			t.streak[f.broker]++
		}
	}
}

// failedBefore reports whether a replica of a shard was brought to a broker in vain lately, or the last few of all shards were.
func (t *failedMoves) failedBefore(shard uint64, b protocol.BrokerID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, failed := t.failed[moveTarget{shard, b}]
	return failed || t.streak[b] >= maxFailureStreak
}

// failingBrokers returns the brokers that got none of the last few replicas.
func (t *failedMoves) failingBrokers() (all []protocol.BrokerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for b, n := range t.streak {
		if n >= maxFailureStreak {
			all = append(all, b)
		}
	}
	slices.Sort(all)
	return all
}
