package queue

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

type key struct {
	topic protocol.TopicID
	name  string
}

// subscription is a shared subscription on this broker: its workers, and its queues on the partitions that are led here.
type subscription struct {
	m   *Manager
	key key

	mu      sync.Mutex // after Manager.mu; guards everything below, and the needs of the workers
	workers []*Worker
	queues  map[protocol.Partition]*queue
	hungry  []*Worker           // those who may want messages, in the order of their turns
	short   map[*queue]struct{} // queues that found nobody who does
	lonely  map[*queue]struct{} // queues that found no worker for a suspect
}

func (s *subscription) remove(w *Worker) {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.Index(s.workers, w); i >= 0 {
		s.workers = slices.Delete(s.workers, i, i+1)
		w.gone = true
		if i := slices.Index(s.hungry, w); i >= 0 {
			s.strike(i)
		}
		s.m.metrics.workers.Dec()
	}
	s.m.drop(s)
}

// policy returns the one that is committed on a partition: they are all the same but for a moment. nil: there is none.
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

// opening returns how the subscription begins on a partition on which it is not shared yet, nil if it has no workers: where the worker said that has been there
// for the longest, with the policy of other partitions, or else of the newest worker that brought one.
func (s *subscription) opening() *wire.WorkOpen {
	policy := s.policy()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.workers) == 0 {
		return nil
	}
	for _, w := range slices.Backward(s.workers) {
		policy = cmp.Or(policy, w.policy)
	}
	return &wire.WorkOpen{Topic: s.key.topic, Subscription: s.key.name, From: s.workers[0].from, Policy: policy, Again: true}
}

// Workers names the workers of a subscription that are connected here.
func (m *Manager) Workers(topic protocol.TopicID, subscription string) []string {
	m.mu.Lock()
	s := m.subscriptions[key{topic, subscription}]
	m.mu.Unlock()
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	names := make([]string, len(s.workers))
	for i, w := range s.workers {
		names[i] = w.name
	}
	slices.Sort(names)
	return names
}

// DeadLetterTo returns the dead-letter topic of a subscription on a partition that is led here, "" if there is none.
func (m *Manager) DeadLetterTo(tp protocol.TopicPartition, subscription string) string {
	q := m.queue(tp, subscription)
	if q == nil {
		return ""
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.kept.DeadLetterTo
}

// Reload tells that the state of a subscription on a partition was changed by somebody else.
func (m *Manager) Reload(tp protocol.TopicPartition, subscription string) {
	m.mu.Lock()
	s := m.subscriptions[key{tp.Topic, subscription}]
	m.mu.Unlock()
	if s == nil {
		return
	}
	s.mu.Lock()
	joined := len(s.workers) > 0
	if q := s.queues[tp.Partition]; q != nil {
		q.renew()
	}
	s.mu.Unlock()
	if joined { // while it was changed: it may be deleted, or exclusive, and these workers would never get a message
		m.reopen(tp, subscription)
	}
}

// leave gives what a worker has not settled to others.
func (s *subscription) leave(w *Worker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, q := range s.queues {
		q.do(func() {
			now := q.m.wall()
			for _, i := range q.items {
				if i.place == held && i.by == w {
					q.release(i, now, 0)
				}
			}
		})
	}
}

// named tells a queue that a worker has named all messages of its partition that it has.
func (s *subscription) named(w *Worker, p protocol.Partition) {
	q := s.queueOf(p)
	if q == nil { // the worker may have heard of this leadership before the manager, and it says this only once
		s.serveIfLed(p)
		q = s.queueOf(p)
	}
	if q != nil {
		q.named(w)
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
func (s *subscription) settle(t *ticket, item *wire.Settlement) {
	q := s.queueOf(item.Partition)
	if q == nil || !q.take(t, item) {
		t.done(item, protocol.CodeNotLeader)
		return
	}
	t.w.mu.Lock()
	t.w.deal(q)
	t.w.mu.Unlock()
}

// poke has all queues look around.
func (s *subscription) poke() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, q := range s.queues {
		signal(q.wake)
	}
}
