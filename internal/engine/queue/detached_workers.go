package queue

import (
	"cmp"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// A detached worker, such as one over HTTP, keeps no stream while it works. It extends its leases on a short stream
// without an instance, which then owns them. That stream stands for the worker for as long as it holds a message.

// noteDetached records for whom a stream has taken over a lease; mu is held.
func (s *subscription) noteDetached(w, before *Worker) {
	if w.holder != 0 || w.attached {
		return
	}
	if s.detached == nil {
		s.detached = map[*Worker]string{}
	}
	s.detached[w] = cmp.Or(s.detached[before], cmp.Or(before, w).name)
}

// DetachedWorkers names the workers of a subscription that hold messages here without being connected. A name may
// occur more than once.
func (m *Manager) DetachedWorkers(topic protocol.TopicID, subscription string) []string {
	m.mu.Lock()
	s := m.subscriptions[subscriptionKey{topic, subscription}]
	m.mu.Unlock()
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.detached))
}
