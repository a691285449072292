package kafkagroup

import (
	"context"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
)

// Heartbeat extends a member's session. It returns ErrRebalancing if the member must join again.
func (c *Coordinator) Heartbeat(ctx context.Context, by Caller, name string, id Identity, generation int32) error {
	if name == "" {
		return ErrInvalidName
	}
	_, err := c.inspect(ctx, by, name, func(g *group) error {
		m, err := g.identifyIn(generation, id)
		if err != nil {
			return err
		}
		if g.touch(m); g.Type == grouprecord.Consumer {
			return g.heartbeatMixed(m)
		}
		if g.State == grouprecord.PreparingRebalance {
			return ErrRebalancing
		}
		return nil
	})
	return err
}

// Leave removes members, and returns an error or nil for each. The instance ID alone is enough to name a static member.
func (c *Coordinator) Leave(ctx context.Context, by Caller, name string, ids []Identity) ([]error, error) {
	switch {
	case name == "":
		return nil, ErrInvalidName
	case len(ids) > maxMembers:
		return nil, ErrGroupFull
	}
	each := make([]error, len(ids))
	_, err := c.update(ctx, by, name, func(g *group) error {
		if !g.exists {
			return ErrUnknownMember
		}
		removed := false
		for i, id := range ids {
			if g.removePending(find(g.pending, id.MemberID)) {
				continue
			}
			m := g.static(id.InstanceID)
			if m == nil || id.MemberID != "" {
				m, each[i] = g.identify(id)
			}
			removed = g.removeIf(func(other *member) bool { return other == m }) || removed
		}
		if removed && g.State == grouprecord.PreparingRebalance {
			g.save() // rebalance saves only a change of state
		}
		if removed {
			g.rebalance()
		}
		g.tryCompleteJoin()
		g.recharge()
		return nil
	})
	return each, err
}

// touch restarts a member's session. A session cannot end while the member waits for an answer, which restarts it again.
func (g *group) touch(m *member) {
	g.schedule(&m.session, millis(m.SessionMillis), func() {
		switch {
		case g.removePending(m):
			g.tryCompleteJoin()
		case m.join == nil && m.sync == nil:
			g.s.c.cfg.Log.Info("the session of a group member has expired", "group", g.name, "member", m.ID, "host", m.ClientHost)
			g.removeIf(func(other *member) bool { return other == m })
			g.rebalance()
		}
	})
}

// removeIf removes the members that match, and reports whether there were any. The caller must rebalance.
func (g *group) removeIf(match func(*member) bool) bool {
	before := len(g.members)
	g.members = slices.DeleteFunc(g.members, func(m *member) bool {
		if !match(m) {
			return false
		}
		if g.Type == grouprecord.Consumer {
			g.release(m)
		}
		cancel(&m.session)
		answer(g, &m.join, JoinResult{}, ErrUnknownMember)
		answer(g, &m.sync, SyncResult{}, ErrUnknownMember)
		return true
	})
	return len(g.members) < before
}

// removePending removes m if it has only fetched an ID, and reports whether that is so.
func (g *group) removePending(m *member) bool {
	i := slices.Index(g.pending, m)
	if i >= 0 {
		cancel(&m.session)
		g.pending = slices.Delete(g.pending, i, i+1)
	}
	return i >= 0
}
