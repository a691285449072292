package queue

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

type subscriptionKey struct {
	topic protocol.TopicID
	name  string
}

// subscription is a shared subscription on this broker: its workers, and its queues on the partitions that are led
// here. Credit is kept here rather than in the queues, so that any partition can use all of a worker's credit, and so
// that priorities hold across partitions.
type subscription struct {
	m   *Manager
	key subscriptionKey

	counters counters

	mu              sync.Mutex // after Manager.mu; guards everything below, and the demand of the workers
	workers         []*Worker
	detached        map[*Worker]string // the streams that hold messages for detached workers, with their names
	queues          map[protocol.Partition]*queue
	waiters         []*Worker           // workers that may have credit, in round-robin order
	starved         map[*queue]struct{} // queues that wait for credit or for their turn
	starvedSuspects map[*queue]struct{} // queues that found no worker for a suspect
	offers

	unwanted map[protocol.Partition]struct{} // those with ready messages that the waiters' polls exclude
}

func (s *subscription) remove(w *Worker) {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.Index(s.workers, w); i >= 0 {
		s.workers = slices.Delete(s.workers, i, i+1)
		w.removed = true
		if i := slices.Index(s.waiters, w); i >= 0 {
			s.removeWaiter(i)
		}
		s.announced = slices.DeleteFunc(s.announced, func(other *Worker) bool { return other == w })
		s.m.metrics.workers.Dec()
		for _, q := range s.queues { // each releases the worker's pregrants
			wait.Signal(q.wake)
		}
	}
	s.m.removeIfUnused(s)
}

// policy returns the policy committed on any partition, or nil. The partitions differ only briefly.
func (s *subscription) policy() *wire.Policy {
	s.mu.Lock()
	queues := slices.Collect(maps.Values(s.queues))
	s.mu.Unlock()
	for _, q := range queues {
		var p wire.Policy
		if c, _ := q.p.Cursor(s.key.name); c.Policy != "" && p.Decode([]byte(c.Policy)) == nil {
			return &p
		}
	}
	return nil
}

// openRequest returns the request that opens the subscription on a partition where it is not shared yet, or nil if
// no worker may open it. It has the start position of the oldest worker, and the policy of the other partitions or else
// of the newest worker that brought one.
func (s *subscription) openRequest() *wire.WorkOpen {
	policy := s.policy()
	s.mu.Lock()
	defer s.mu.Unlock()
	oldest := slices.IndexFunc(s.workers, func(w *Worker) bool { return !w.attached })
	if oldest < 0 {
		return nil
	}
	for _, w := range slices.Backward(s.workers) {
		policy = cmp.Or(policy, w.policy)
	}
	return &wire.WorkOpen{Topic: s.key.topic, Subscription: s.key.name, From: s.workers[oldest].from, Policy: policy, Again: true}
}

// Workers names the workers of a subscription that are connected here.
func (m *Manager) Workers(topic protocol.TopicID, subscription string) []string {
	m.mu.Lock()
	s := m.subscriptions[subscriptionKey{topic, subscription}]
	m.mu.Unlock()
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	names := xslices.Map(s.workers, func(w *Worker) string { return w.name })
	slices.Sort(names)
	return names
}

// Reload makes a queue reload its state after something else has changed it.
func (m *Manager) Reload(tp protocol.TopicPartition, subscription string) {
	m.mu.Lock()
	s := m.subscriptions[subscriptionKey{tp.Topic, subscription}]
	m.mu.Unlock()
	if s == nil {
		return
	}
	s.mu.Lock()
	joined := len(s.workers) > 0
	if q := s.queues[tp.Partition]; q != nil {
		q.requestReload()
	}
	s.mu.Unlock()
	if joined { // the subscription may now be deleted or exclusive, and these workers would never get a message
		m.reopen(tp, subscription)
	}
}

// releaseAll releases the messages that a worker has not settled.
func (s *subscription) releaseAll(w *Worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, q := range s.queues {
		q.submit(func() {
			now := q.m.steadyMillis()
			for _, i := range q.items {
				if i.state == stateLeased && i.owner == w && !q.inTransaction(i.offset) {
					q.release(i, now, 0)
				}
			}
		})
	}
}

// renewalsDone tells a partition's queue that a worker has renewed all its leases there.
func (s *subscription) renewalsDone(w *Worker, p protocol.Partition) {
	q := s.queueOf(p)
	if q == nil { // the worker may have heard of this leadership before the manager, and it says this only once
		s.serveIfLed(p)
		q = s.queueOf(p)
	}
	if q != nil {
		q.submitRenewalsDone(w)
	}
}

// serveIfLed starts the queue of a partition that this broker leads and on which the subscription is shared.
func (s *subscription) serveIfLed(partition protocol.Partition) {
	tp := protocol.TopicPartition{Topic: s.key.topic, Partition: partition}
	p, ok := s.m.cfg.Partition(tp)
	if !ok {
		return
	}
	_, lost, leads := p.Leading()
	if c, _ := p.Cursor(s.key.name); leads && c.Shared {
		s.m.serve(tp, s.key.name, p, lost, nil)
	}
}

func (s *subscription) queueOf(p protocol.Partition) *queue {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queues[p]
}

// settle gives the verdict on messages to their queue.
func (s *subscription) settle(t *settleRequest, item *wire.Settlement) {
	q := s.queueOf(item.Partition)
	if q == nil || !q.submitVerdict(t, item) {
		t.complete(item, protocol.CodeNotLeader)
		return
	}
	t.w.mu.Lock()
	t.w.noteQueue(q)
	t.w.mu.Unlock()
}

func (s *subscription) hasWorkers() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.workers) > 0
}

// wakeQueues wakes all queues of the subscription.
func (s *subscription) wakeQueues() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, q := range s.queues {
		wait.Signal(q.wake)
	}
}
