package routing

import (
	"context"
	"sync"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// LeaderWatcher notifies callers that wait for a newer leader of a partition. One goroutine serves all of them.
type LeaderWatcher struct {
	leaders Leaders

	mu      sync.Mutex
	waiting map[protocol.TopicPartition]map[*leaderWatch]struct{} // guarded by mu
}

// leaderWatch waits for a newer leader than this.
type leaderWatch struct {
	led   wire.Leader
	moved func()
}

// NewLeaderWatcher returns a watcher that reports changes while Run runs.
func NewLeaderWatcher(l Leaders) *LeaderWatcher {
	return &LeaderWatcher{leaders: l, waiting: map[protocol.TopicPartition]map[*leaderWatch]struct{}{}}
}

// After has moved called once as soon as another leader with a higher epoch than led is known, which may be at once. A leader may begin
// a new epoch and go on; who does not want to wait for another one leaves Leader 0. moved must not block. stop ends the wait; moved may be
// running then.
func (m *LeaderWatcher) After(led wire.Leader, moved func()) (stop func()) {
	w, tp := &leaderWatch{led, moved}, protocol.TopicPartition{Topic: led.Topic, Partition: led.Partition}
	m.mu.Lock()
	if m.waiting[tp] == nil {
		m.waiting[tp] = map[*leaderWatch]struct{}{}
	}
	m.waiting[tp][w] = struct{}{}
	m.mu.Unlock()
	if leader, epoch := m.leaders.Leader(tp); epoch > led.Epoch {
		m.notify(tp, leader, epoch)
	}
	return func() {
		m.mu.Lock()
		m.remove(tp, w)
		m.mu.Unlock()
	}
}

// remove forgets a wait; mu is held.
func (m *LeaderWatcher) remove(tp protocol.TopicPartition, w *leaderWatch) {
	delete(m.waiting[tp], w)
	if len(m.waiting[tp]) == 0 {
		delete(m.waiting, tp)
	}
}

func (m *LeaderWatcher) notify(tp protocol.TopicPartition, leader protocol.BrokerID, epoch protocol.Epoch) {
	var due []func()
	m.mu.Lock()
	for w := range m.waiting[tp] {
		if epoch > w.led.Epoch && leader != w.led.Leader {
			due = append(due, w.moved)
			m.remove(tp, w)
		}
	}
	m.mu.Unlock()
	for _, moved := range due {
		moved()
	}
}

// Run follows the leaders until ctx ends.
func (m *LeaderWatcher) Run(ctx context.Context) {
	changes := m.leaders.Follow()
	for {
		for _, l := range changes.Take() {
			m.notify(protocol.TopicPartition{Topic: l.Topic, Partition: l.Partition}, l.Leader, l.Epoch)
		}
		select {
		case <-changes.Ready():
		case <-ctx.Done():
			return
		}
	}
}

// Waiting returns how many partitions somebody waits for.
func (m *LeaderWatcher) Waiting() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.waiting)
}
