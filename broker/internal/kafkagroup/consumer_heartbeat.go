package kafkagroup

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/protocol"
)

// The member epochs that have a special meaning.
const (
	joinEpoch  = 0
	leaveEpoch = -1
	awayEpoch  = -2 // a static member has stopped, and its partitions wait for its successor
)

// ConsumerHeartbeatRequest is the only request of a member in the protocol of KIP-848. A field that is nil, empty text
// or -1 has not changed since the member's last request.
type ConsumerHeartbeatRequest struct {
	Group string
	Identity
	Epoch                int32
	ClientID, ClientHost string
	RebalanceMillis      int32
	Rack, Assignor       string
	Regex                *string
	Names                []string
	Owned                grouprecord.PartitionSet

	// Rights is a comparable value that changes whenever the answers of Caller.Consumes may.
	Rights any
	// StaleMetadata is set if this broker may lack topics that existed before a join.
	StaleMetadata bool
}

// ConsumerHeartbeatResult tells a member which partitions it may have.
type ConsumerHeartbeatResult struct {
	Identity
	Epoch    int32
	Interval time.Duration            // until the next heartbeat
	Assigned grouprecord.PartitionSet // nil if the member knows them; the caller must not change it
	Written  int                      // the bytes of members' records that the request has caused
}

// resolution is what a member's topics were derived from, apart from its subscription.
type resolution struct {
	metadata uint64
	rights   any
}

func (r *ConsumerHeartbeatRequest) check() error {
	var fault string
	switch {
	case r.Group == "":
		fault = "the group's name is empty"
	case r.Epoch < awayEpoch:
		fault = "the member epoch is below -2"
	case r.Epoch != joinEpoch && r.MemberID == "":
		fault = "the member ID is empty"
	case max(len(r.MemberID), len(r.InstanceID), len(r.Rack)) > maxTextBytes:
		fault = fmt.Sprintf("a member ID, an instance ID and a rack may each have at most %d bytes", maxTextBytes)
	case r.Epoch == joinEpoch && (r.RebalanceMillis < 0 || r.Owned == nil || len(r.Owned) > 0 || r.Names == nil && r.Regex == nil):
		fault = "a member must join with a rebalance timeout, a subscription and an empty list of partitions"
	case r.Assignor != "" && assignors[r.Assignor] == nil:
		return ErrUnsupportedAssignor
	default:
		return nil
	}
	return protocol.Errorf(protocol.CodeInvalidRequest, "%s", fault)
}

// ConsumerHeartbeat lets a member join, stay in or leave a group of type Consumer. A join gives a classic group that type.
func (c *Coordinator) ConsumerHeartbeat(ctx context.Context, by Caller, r ConsumerHeartbeatRequest) (result ConsumerHeartbeatResult, err error) {
	if err := r.check(); err != nil {
		return result, err
	}
	if r.MemberID == "" {
		r.MemberID = rand.Text()
	}
	var written <-chan struct{}
	s, err := c.inspect(ctx, by, r.Group, func(g *group) (err error) { // a full queue of writes must not end sessions
		if result, err = g.consumerHeartbeat(by, &r); err != nil {
			return err
		}
		for _, record := range g.unsaved {
			result.Written += len(record.Key) + len(record.Value)
		}
		g.publish()
		written = g.written
		return nil
	})
	if err == nil {
		err = s.Await(ctx, written)
	}
	return result, err
}

// consumerHeartbeat changes nothing if it fails.
func (g *group) consumerHeartbeat(by Caller, r *ConsumerHeartbeatRequest) (result ConsumerHeartbeatResult, err error) {
	m, err := g.identifyConsumer(r)
	if err != nil {
		return result, err
	}
	if r.Epoch < joinEpoch {
		g.leaveConsumer(m, r.Epoch)
		return ConsumerHeartbeatResult{Identity: r.Identity, Epoch: r.Epoch}, nil
	}
	repeated := r.Epoch == joinEpoch && m != nil && m.ID == r.MemberID && m.Epoch > joinEpoch
	if m, err = g.subscribe(by, m, r); err != nil {
		return result, err
	}
	g.touch(m)
	g.updateTargets()
	switch {
	case repeated:
		// The request may be a delayed copy, whose sender has got partitions since. Only a heartbeat in the new epoch shows
		// that the member has started over.
		g.Generation++
		m.Epoch, m.PreviousEpoch, m.rejoined = g.Generation, joinEpoch, true
		g.noteProgress(m)
		g.reconcile(m, nil)
	case r.Epoch == joinEpoch:
		m.Epoch = joinEpoch
		g.reconcile(m, r.Owned)
	case r.Epoch == m.Epoch: // otherwise the member has missed an answer, which it gets again
		owned := r.Owned
		if m.rejoined && owned == nil {
			owned = m.Assigned
		}
		m.rejoined = false
		g.reconcile(m, owned)
	}
	if r.Owned != nil {
		m.confirmed = r.Epoch == m.Epoch && r.Owned.Same(m.Assigned)
	}
	result = ConsumerHeartbeatResult{Identity: Identity{m.ID, m.InstanceID}, Epoch: m.Epoch, Interval: g.s.c.cfg.ConsumerHeartbeatInterval()}
	if full := r.RebalanceMillis >= 0 && r.Owned != nil; full || !m.confirmed {
		result.Assigned = m.Assigned
	}
	if !m.reconciled {
		result.Interval = min(result.Interval, reconcileInterval)
	}
	return result, nil
}

// identifyConsumer returns the member that sends a heartbeat. For a join, that is the one whose place it takes, or nil.
// A member of a group that is gone or classic by now is told that it is unknown, so that it joins again.
func (g *group) identifyConsumer(r *ConsumerHeartbeatRequest) (*member, error) {
	if r.Epoch == joinEpoch {
		same, static := find(g.members, r.MemberID), g.static(r.InstanceID)
		switch {
		case static != nil && static != same && !static.IsClassic() && static.Epoch != awayEpoch:
			return nil, ErrUnreleasedInstance
		case same != nil && same.InstanceID != r.InstanceID:
			return nil, protocol.Errorf(protocol.CodeInvalidRequest, "a member cannot change its instance ID")
		}
		return cmp.Or(same, static), nil
	}
	m, err := g.identify(r.Identity)
	switch {
	case g.Type != grouprecord.Consumer || err == nil && m.IsClassic():
		return nil, ErrUnknownMember
	case err != nil:
		return nil, err
	case r.Epoch == awayEpoch && m.InstanceID == "":
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "only a static member can leave with epoch -2")
	case r.Epoch < joinEpoch, r.Epoch == m.Epoch, r.Epoch == m.PreviousEpoch && r.Owned.Shared(m.Assigned) == len(r.Owned):
		return m, nil
	}
	return nil, ErrFencedEpoch
}

func (g *group) leaveConsumer(m *member, epoch int32) {
	if epoch == leaveEpoch {
		g.removeIf(func(other *member) bool { return other == m })
	} else if m.Epoch != awayEpoch {
		g.countHolder(m, -1)
		m.Epoch, m.PreviousEpoch, m.Revoking = awayEpoch, joinEpoch, nil
		g.countHolder(m, 1)
		m.updateReconciled()
		cancel(&m.deadline)
		g.touch(m)
		g.noteProgress(m)
	}
}

// memberRecord returns a member as the request leaves it, except for its topics.
func (r *ConsumerHeartbeatRequest) memberRecord(old *member, session time.Duration) grouprecord.Member {
	m := grouprecord.Member{ID: r.MemberID, InstanceID: r.InstanceID, ClientID: r.ClientID, ClientHost: r.ClientHost}
	if r.Epoch != joinEpoch {
		m = old.Member
	}
	m.SessionMillis, m.Rack, m.Assignor = int32(session.Milliseconds()), cmp.Or(r.Rack, m.Rack), cmp.Or(r.Assignor, m.Assignor)
	if r.RebalanceMillis >= 0 {
		m.RebalanceMillis = cmp.Or(r.RebalanceMillis, m.SessionMillis)
	}
	if r.Regex != nil {
		m.Regex = *r.Regex
	}
	if r.Names != nil {
		m.Names = sortedSet(r.Names)
	}
	return m
}

func sortedSet(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

// subscribe stores what a request says about its member, and the topics that follow from that.
func (g *group) subscribe(by Caller, old *member, r *ConsumerHeartbeatRequest) (_ *member, err error) {
	cfg := &g.s.c.cfg
	next, basis := r.memberRecord(old, cfg.ConsumerSession), resolution{cfg.Metadata().Version, r.Rights}
	same := r.Epoch != joinEpoch && next.Regex == old.Regex && slices.Equal(next.Names, old.Names)
	if !same || basis != old.resolved {
		if next.Topics, err = g.resolveTopics(by, r.Group, &next.Subscription); err != nil {
			return nil, err
		}
	}
	if same && slices.Equal(next.Topics, old.Topics) && next.Rack == old.Rack && next.Assignor == old.Assignor &&
		next.SessionMillis == old.SessionMillis && next.RebalanceMillis == old.RebalanceMillis {
		old.resolved = basis
		return old, nil
	}
	err = cmp.Or(g.s.Writer.CheckRoom(cmp.Or(g.Owner, by.Account)), g.checkMember(by.Account, &next, old), g.checkPartitions(by.Account, next.Topics))
	if err != nil {
		return nil, err
	}
	inherited, err := g.checkUpgrade(by.Account, r.StaleMetadata)
	if err != nil {
		return nil, err
	}
	if _, err := g.claim(by); err != nil {
		return nil, err
	}
	if g.Type != grouprecord.Consumer {
		if g.upgrade(inherited); !slices.Contains(g.members, old) {
			old = nil
		}
	}
	g.removePending(find(g.pending, next.ID))
	m := g.putMember(old, next)
	m.resolved = basis
	return m, nil
}

// resolveTopics returns the topics of a subscription. A regular expression matches only those that this member may consume.
func (g *group) resolveTopics(by Caller, name string, s *grouprecord.Subscription) ([]string, error) {
	allowed := func(topic string) bool { return by.Consumes == nil || by.Consumes(topic, name) }
	for _, topic := range s.Names {
		if !allowed(topic) {
			return nil, fmt.Errorf("%w: %.255q", ErrTopicForbidden, topic)
		}
	}
	if s.Regex == "" {
		return s.Names, nil
	}
	pattern, err := compileRegex(s.Regex)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalidRegex, err)
	}
	topics := slices.Clone(s.Names)
	for t := range g.s.c.cfg.Metadata().Topics() {
		if allowed(t.Name) && pattern.MatchString(t.Name) {
			topics = append(topics, t.Name)
		}
	}
	return sortedSet(topics), nil
}

// compileRegex returns a pattern that matches whole names.
func compileRegex(text string) (*regexp.Regexp, error) {
	if len(text) > maxRegexBytes {
		return nil, fmt.Errorf("it has more than %d bytes", maxRegexBytes)
	}
	parsed, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, err
	}
	if expandedSize(parsed) > 2*maxRegexBytes {
		return nil, fmt.Errorf("its repetitions expand to more than %d elements", 2*maxRegexBytes)
	}
	return regexp.Compile("^(?:" + text + ")$")
}

func expandedSize(r *syntax.Regexp) int {
	n := max(1, len(r.Rune))
	for _, sub := range r.Sub {
		n += expandedSize(sub)
	}
	return n * max(1, r.Min, r.Max)
}

// checkPartitions refuses a subscription that adds more partitions to the group than fit.
func (g *group) checkPartitions(account string, topics []string) error {
	added, all := 0, g.s.c.cfg.Metadata()
	for _, name := range topics {
		added += max(0, shapeOf(all, name).partitions-g.shapes[name].partitions)
	}
	if added > 0 && g.partitions+added > maxOffsets {
		return ErrGroupFull
	}
	return g.checkRoom(account, usage{memory: added * partitionMemory})
}

// checkConsumerCommit accepts an earlier epoch for the partitions that the member has had ever since (KIP-1251), because
// a commit may cross the heartbeat that raises the epoch.
func (g *group) checkConsumerCommit(r *CommitRequest) error {
	m := find(g.members, r.MemberID)
	switch {
	case m == nil:
		return ErrUnknownMember
	case r.ClassicOnly && !m.IsClassic():
		return ErrCommitVersion
	case r.Generation == m.Epoch:
		return nil
	case r.Generation > m.Epoch:
		return m.staleEpochError()
	}
	for i := range r.Offsets {
		tp := r.Offsets[i].Partition
		if !m.Assigned.Has(tp) && !m.Revoking.Has(tp) || r.Generation < max(m.Assigned[tp], m.Revoking[tp]) {
			return m.staleEpochError()
		}
	}
	return nil
}

func (m *member) staleEpochError() error {
	if m.IsClassic() {
		return ErrIllegalGeneration
	}
	return ErrStaleEpoch
}

// CheckMemberEpoch returns an error if a group of type Consumer does not have a member in an epoch.
func (c *Coordinator) CheckMemberEpoch(ctx context.Context, by Caller, name, member string, epoch int32) error {
	_, err := c.inspect(ctx, by, name, func(g *group) error {
		switch m := find(g.members, member); {
		case g.Type != grouprecord.Consumer:
		case m == nil:
			return ErrUnknownMember
		case m.Epoch != epoch:
			return m.staleEpochError()
		}
		return nil
	})
	return err
}
