package session

import (
	"context"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/peer/leaderclient"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Groups gives sessions the work queues of their shared subscriptions.
type Groups interface {
	// Ask takes a request to the group's coordinator, and retries until ctx ends.
	Ask(context.Context, *wire.UpdateSessionGroup) (*wire.SessionGroupUpdated, error)
	// Leaders returns the leader of each partition of a topic, or 0 where none is known. It does not block.
	Leaders(protocol.TopicID) ([]protocol.BrokerID, error)
	// Work opens a work stream, which ends with ctx, on the broker that the request names. It never creates the queue.
	Work(context.Context, *wire.WorkOpen) (leaderclient.WorkStream, error)
}

// checkShared checks a shared subscription, and that the broker has room for its members.
func (s *Session) checkShared(w *Subscription) error {
	if len(w.Name) > maxSharedNameBytes {
		return protocol.Errorf(protocol.CodeInvalidRequest, "the name of a shared subscription has at most %d bytes", maxSharedNameBytes)
	}
	for _, t := range w.Targets {
		if err := queue.CheckPattern(t.Pattern); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.members)+len(w.Targets) > maxSessionMembers || s.m.members.Load() >= maxBrokerMembers {
		return protocol.Errorf(protocol.CodeLimitExceeded, "a session can be in %d groups, and the clients of a broker together in %d",
			maxSessionMembers, maxBrokerMembers)
	}
	return nil
}

func (s *Session) groupRequest(action wire.GroupAction, t *target) *wire.UpdateSessionGroup {
	return &wire.UpdateSessionGroup{
		Action: action, Session: s.id, Connection: s.connection, Name: t.sub.Group,
		Group: wire.SessionGroup{Topic: t.topic.id, Subscription: t.sub.Name, Pattern: t.filter.Pattern},
	}
}

// joinGroups makes the session a member of the group of each target. Compacted topics have no queues, so it omits
// them unless they are required.
func (s *Session) joinGroups(ctx context.Context, sub *subscription) error {
	for _, t := range slices.Clone(sub.targets) {
		info, err := s.m.cfg.Topic(ctx, t.topic.name)
		if err != nil {
			return err
		}
		if t.topic.id = info.ID; !info.Config.Compacted {
			continue
		}
		if t.required || len(sub.targets) == 1 {
			return protocol.Errorf(protocol.CodeUnsupported, "topic %q is compacted, so it cannot have shared subscriptions", info.Name)
		}
		t.release()
		sub.targets = slices.DeleteFunc(sub.targets, func(other *target) bool { return other == t })
	}
	for i, t := range sub.targets {
		joined, err := s.m.cfg.Groups.Ask(ctx, s.groupRequest(wire.GroupJoin, t))
		if err != nil {
			s.leaveGroups(ctx, sub.targets[:i+1])
			return err
		}
		t.queue = joined.Queue
	}
	return nil
}

// leaveGroups leaves the groups of shared targets, unless the session's subscription of that name still needs them. After
// a failure, the coordinator learns of it when the connection has ended.
func (s *Session) leaveGroups(ctx context.Context, targets []*target) {
	for _, t := range targets {
		needed := slices.ContainsFunc(s.subscriptions, func(sub *subscription) bool {
			return sub.Name == t.sub.Name && slices.ContainsFunc(sub.targets, t.same)
		})
		if t.sub.Group != "" && !needed {
			_, _ = s.m.cfg.Groups.Ask(ctx, s.groupRequest(wire.GroupLeave, t))
		}
	}
}

// installShared is install for a shared subscription. A member that both have continues with the jobs that it holds.
func (s *Session) installShared(ctx context.Context, sub, old *subscription) {
	s.mu.Lock()
	var dropped []*target
	if old == nil {
		s.subscriptions = append(s.subscriptions, sub)
	} else {
		s.subscriptions[slices.Index(s.subscriptions, old)], dropped = sub, old.targets
	}
	for _, t := range sub.targets {
		if i := slices.IndexFunc(dropped, t.same); i >= 0 && dropped[i].member != nil {
			t.member, dropped[i].member = dropped[i].member, nil
			t.member.target = t
		} else {
			s.startMember(t)
		}
	}
	s.mu.Unlock()
	if old != nil {
		old.releaseRights()
	}
	s.stopTargets(dropped)
	s.leaveGroups(ctx, dropped)
}

// regainGroups starts the members that the client had no right to when it resumed the session, if it has that right now.
// A client that has found its session does not subscribe again, and may stay connected for months.
func (s *Session) regainGroups() {
	var idle []*target
	s.mu.Lock()
	for _, sub := range s.subscriptions {
		for _, t := range sub.targets {
			if sub.Group != "" && t.release == nil {
				idle = append(idle, t)
			}
		}
	}
	if s.mu.Unlock(); len(idle) == 0 || !s.guard.RightsChanged() { // each refusal is audited
		return
	}
	for _, t := range idle {
		release, err := s.acquireRight(t.sub, t.topic.name, t.filter.Pattern)
		if err != nil {
			continue
		}
		s.mu.Lock()
		wanted := !s.closed && slices.Contains(s.subscriptions, t.sub)
		if wanted {
			t.release = release
			s.startMember(t)
		}
		if s.mu.Unlock(); !wanted {
			release()
		}
	}
}

// stageJob stages or skips a job of one of the session's groups, which take turns, and reports false if it cannot; mu is held.
func (s *Session) stageJob() bool {
	for range s.members {
		s.nextMember = (s.nextMember + 1) % len(s.members)
		if s.members[s.nextMember].stage() {
			return true
		}
	}
	return false
}
