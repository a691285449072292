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
func (s *Session) checkShared(sub *subscription) error {
	if len(sub.Name) > maxSharedNameBytes {
		return protocol.Errorf(protocol.CodeInvalidRequest, "the name of a shared subscription has at most %d bytes", maxSharedNameBytes)
	}
	for _, t := range sub.targets {
		if err := queue.CheckPattern(t.Pattern); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	unstarted := max(0, s.usage.groups-len(s.members))
	if !s.m.cfg.Budgets.MQTTMembers.Fits(s.lease.Holder, unstarted+len(sub.targets)) { // each member acquires its own
		return protocol.Errorf(protocol.CodeLimitExceeded, "the account has used its share of this broker's memberships in shared subscriptions")
	}
	return nil
}

func (s *Session) groupRequest(action wire.GroupAction, t *target) *wire.UpdateSessionGroup {
	return &wire.UpdateSessionGroup{
		Action: action, Session: s.storedID, Connection: s.connection, Name: t.sub.Group,
		Group: wire.SessionGroup{Topic: t.topicID, Subscription: t.sub.Name, Pattern: t.Pattern, Owner: s.owner},
	}
}

// waitingRequest is groupRequest for the group whose members wait for the target's topic to be created.
func (s *Session) waitingRequest(action wire.GroupAction, t *target) *wire.UpdateSessionGroup {
	r := s.groupRequest(action, t)
	r.Group.Topic, r.Group.AwaitedTopic = 0, t.Topic
	return r
}

// join returns the queue of a group. The members that have waited for its topic join first, even if they are offline,
// or the queue would begin after their messages.
func (s *Session) join(ctx context.Context, topic string, r *wire.UpdateSessionGroup) (string, error) {
	transfer := *r
	transfer.Action, transfer.Group.AwaitedTopic = wire.GroupTransfer, topic
	if _, err := s.m.cfg.Groups.Ask(ctx, &transfer); err != nil {
		return "", err
	}
	joined, err := s.m.cfg.Groups.Ask(ctx, r)
	if err != nil {
		return "", err
	}
	return joined.Queue, nil
}

// joinGroups makes the session a member of the group of each target. Compacted topics have no queues, so
// it skips them unless they are required.
func (s *Session) joinGroups(ctx context.Context, sub *subscription, view *topicView) error {
	for i, t := range sub.targets {
		var err error
		switch compacted := view.lookUp(t.Topic).compacted; {
		case compacted && (t.Required || len(sub.targets) == 1):
			err = protocol.Errorf(protocol.CodeUnsupported, "topic %q is compacted, so it cannot have shared subscriptions", t.Topic)
		case !compacted && t.topicID != 0:
			t.queue, err = s.join(ctx, t.Topic, s.groupRequest(wire.GroupJoin, t))
		case t.topicID == 0 && !t.past():
			_, err = s.m.cfg.Groups.Ask(ctx, s.waitingRequest(wire.GroupJoin, t))
		}
		if err != nil {
			s.leaveGroups(ctx, sub.targets[:i+1])
			return err
		}
	}
	return nil
}

// leaveGroups leaves the groups of shared targets, unless the session's subscription of that name still needs them.
// After a failure, the coordinator learns of it when the connection has ended.
func (s *Session) leaveGroups(ctx context.Context, targets []*target) {
	for _, t := range targets {
		sub := s.subscriptions[t.sub.Name]
		if t.sub.Group == "" || sub != nil && slices.ContainsFunc(sub.targets, t.same) {
			continue
		}
		if t.queue == "" {
			_, _ = s.m.cfg.Groups.Ask(ctx, s.waitingRequest(wire.GroupLeave, t))
		}
		if t.topicID != 0 {
			_, _ = s.m.cfg.Groups.Ask(ctx, s.groupRequest(wire.GroupLeave, t))
		}
	}
}

// stageJob stages or skips a job of one of the session's groups, which take turns, and reports false if it cannot; mu
// is held.
func (s *Session) stageJob() bool {
	for range s.members {
		s.nextMember = (s.nextMember + 1) % len(s.members)
		if s.members[s.nextMember].stage() {
			return true
		}
	}
	return false
}

// ReturnJobs gives the messages of shared subscriptions back to their groups, because the client has gone.
func (s *Session) ReturnJobs() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, mb := range s.members {
		mb.end()
	}
}
