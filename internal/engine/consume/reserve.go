package consume

import (
	"context"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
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
	return func() { m.unreserve(key) }, nil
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

// interruptGrace is how long an interrupted consumer may finish its work. It cannot be extended, because the consumer
// may be stuck.
const interruptGrace = 500 * time.Millisecond

// Interrupt is Reserve for a subscription that may have consumers. It revokes the partition from the active one and
// waits until its acknowledgements are proposed. After release, a consumer is activated at the cursor.
func (m *Manager) Interrupt(ctx context.Context, tp protocol.TopicPartition, subscription string) (release func(), err error) {
	key := groupKey{tp, subscription}
	m.mu.Lock()
	if _, taken := m.reserved[key]; taken {
		m.mu.Unlock()
		return nil, errReserved(subscription)
	}
	m.reserved[key] = struct{}{}
	g, inactive := m.groups[key], make(chan struct{}, 1)
	if g == nil { // a group that begins now gets no stream, so it activates no consumer
		m.mu.Unlock()
		return func() { m.unreserve(key) }, nil
	}
	g.setInterrupt(inactive)
	m.mu.Unlock()
	release = func() {
		g.setInterrupt(nil)
		m.unreserve(key)
	}
	select {
	case <-inactive:
		return release, nil
	case <-ctx.Done():
		release()
		return nil, protocol.Errorf(protocol.CodeUnavailable, "the acknowledgements of subscription %s are still being committed", subscription)
	}
}

func (g *group) setInterrupt(inactive chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.interrupt = inactive
	wait.Signal(g.wake)
}

// revokeForInterrupt makes the activation end within interruptGrace; g.mu is held.
func (g *group) revokeForInterrupt(now time.Time) {
	g.active.pause()
	if g.releaseDeadline.IsZero() {
		g.revoke(now, min(g.active.grace, interruptGrace))
	}
	g.releaseDeadline = earliest(g.releaseDeadline, now.Add(interruptGrace))
}

func (m *Manager) unreserve(key groupKey) {
	m.mu.Lock()
	delete(m.reserved, key)
	m.mu.Unlock()
	m.BecameLeader(key.tp) // for those that joined meanwhile
}
