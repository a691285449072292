package feed

import (
	"strings"

	"github.com/trunkline/trunkline/protocol"
)

// Reserve keeps consumers of a subscription away from a partition until release is called: those that come are told to try again. It is
// refused with CodeInUse while there are some, also if they joined and have no stream to the partition.
//
// Whoever moves or deletes a cursor does it under a reservation: a consumer that was active would go on where it is.
func (m *Manager) Reserve(tp protocol.TopicPartition, subscription string) (release func(), err error) {
	key := groupKey{tp, subscription}
	m.mu.Lock()
	defer m.mu.Unlock()
	_, taken := m.reserved[key]
	var names []string
	if r := m.memberLists[tp.Topic][subscription]; r != nil {
		names = r.sortedNames()
	}
	if g := m.groups[key]; g != nil && len(names) == 0 {
		_, names = g.consumers()
		taken = taken || !g.isIdle()
	}
	switch {
	case len(names) > 0:
		return nil, protocol.Errorf(protocol.CodeInUse, "subscription %s has consumers, stop them first: %s", subscription, firstNames(names))
	case taken:
		return nil, errReserved(subscription)
	}
	m.reserved[key] = struct{}{}
	return func() {
		m.mu.Lock()
		delete(m.reserved, key)
		m.mu.Unlock()
		m.BecameLeader(tp) // for those that joined meanwhile
	}, nil
}

// isIdle reports whether the last consumer has left and its acknowledgements are proposed.
func (g *group) isIdle() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.idle()
}

func errReserved(subscription string) *protocol.Error {
	return protocol.Errorf(protocol.CodeUnavailable, "subscription %s is being changed", subscription)
}

// firstNames lists consumers, the first three of them.
func firstNames(names []string) string {
	const most = 3
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return strings.Join(names[:most], ", ") + " and others"
}
