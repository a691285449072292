package planner

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/meta"
	"github.com/trunkline/trunkline/protocol"
)

// trials remembers for a while to which brokers a replica could not be brought though they are alive: the same plan would choose them again. Only
// the leader of the metadata needs to know; a new one may try them once more. A broker that got none of the last few replicas gets no others
// either: each trial takes long, and there may be thousands. One entry for each move under way and each that failed lately. Safe for concurrent
// use.
type trials struct {
	remember time.Duration

	mu      sync.Mutex
	open    map[uint64]attempt              // under way, by move; guarded by mu
	failed  map[trial]time.Time             // when they were undone; guarded by mu
	arrived map[protocol.BrokerID]time.Time // when a broker last got a replica; guarded by mu
	streak  map[protocol.BrokerID]int       // how many failed since; guarded by mu
}

// fewTrials is how many replicas in a row a broker did not get that gets no others.
const fewTrials = 2

// attempt is a move that brings a replica to a broker.
type attempt struct {
	tp protocol.TopicPartition
	trial
}

// trial is a replica of a shard on a broker.
type trial struct {
	shard  uint64
	broker protocol.BrokerID
}

func newTrials(l Limits) *trials {
	return &trials{
		remember: l.RepairAfter, open: make(map[uint64]attempt), failed: make(map[trial]time.Time),
		arrived: make(map[protocol.BrokerID]time.Time), streak: make(map[protocol.BrokerID]int),
	}
}

// begin takes in a move that was begun: it may be undone before the next look.
func (t *trials) begin(move uint64, a Action) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open[move] = attempt{a.TP, trial{a.Shard, a.Add}}
}

// look takes in which moves are under way at now, and what became of those that are no more. Whoever is not fit explains why a move to it was
// undone, and is no choice as long as that lasts.
func (t *trials) look(now time.Time, im *meta.Image, fit func(protocol.BrokerID) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.failed, func(_ trial, at time.Time) bool { return now.Sub(at) >= t.remember })
	maps.DeleteFunc(t.arrived, func(_ protocol.BrokerID, at time.Time) bool { return now.Sub(at) >= t.remember })
	next := make(map[uint64]attempt)
	for _, mv := range im.Moves() {
		if mv.Add.Broker != 0 {
			next[mv.ID] = attempt{mv.TP, trial{mv.Shard, mv.Add.Broker}}
		}
	}
	for id, a := range t.open {
		if _, still := next[id]; still {
			continue
		}
		if p, there := im.Placement(a.tp); there {
			if _, arrived := p.On(a.broker); arrived {
				t.arrived[a.broker] = now
			} else if fit(a.broker) {
				t.failed[a.trial] = now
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

// vain reports whether a replica of a shard was brought to a broker in vain lately, or the last few of all shards were.
func (t *trials) vain(shard uint64, b protocol.BrokerID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, failed := t.failed[trial{shard, b}]
	return failed || t.streak[b] >= fewTrials
}

// useless returns the brokers that got none of the last few replicas.
func (t *trials) useless() (all []protocol.BrokerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for b, n := range t.streak {
		if n >= fewTrials {
			all = append(all, b)
		}
	}
	slices.Sort(all)
	return all
}
