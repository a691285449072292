package session

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/mqtt/fanout"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// RetainHandling says when a subscription begins with the retained messages. The values are those of MQTT.
type RetainHandling uint8

// The kinds of retain handling.
const (
	RetainedAlways RetainHandling = 0
	RetainedIfNew  RetainHandling = 1
	RetainedNever  RetainHandling = 2
)

// Subscription is what a client asks to receive.
type Subscription struct {
	Name    string // replaces the session's subscription with the same name
	Targets []Target
	// Group, unless it is empty, shares the messages among all sessions that have a subscription with this name. Such a
	// subscription has at most QoS 1, because a message may go on to another member. It ignores NoLocal and Retained.
	Group string

	QoS        uint8
	NoLocal    bool // leave out the messages that this session has published
	KeepRetain bool // keep the retain flag of messages that are not sent as retained ones
	Retained   RetainHandling
	Identifier uint32 // returned with each message, unless it is 0
}

// Target selects records of a topic. A subscription omits the targets that the client may not read at all. It is refused
// if that leaves none, or if one of them is required.
type Target struct {
	Topic    string
	Pattern  string // of package keyfilter
	Required bool
}

// Subscribed is the result of one subscription.
type Subscribed struct {
	QoS uint8 // granted
	Err error
}

// subscription is a subscription that the session has. Session.mu guards it.
type subscription struct {
	wire.SessionSubscription // without Targets

	targets []*target
}

type target struct {
	sub      *subscription
	topic    *topicReader
	filter   fanout.Filter
	release  func()               // of the client's right; nil if it has none
	retained *wire.RetainedCursor // nil unless retained messages are still to be sent
	stopped  bool
	required bool // see Target; not set if the subscription was resumed

	// The target of a shared subscription has no reader, so its topic has only a name and an ID.
	queue  string  // "" if the subscription was resumed
	member *member // nil if the client lacks the right
}

func (t *target) same(other *target) bool {
	return t.topic.id == other.topic.id && t.filter.Pattern == other.filter.Pattern
}

func (sub *subscription) releaseRights() {
	for _, t := range sub.targets {
		if t.release != nil {
			t.release()
		}
	}
}

// stored returns the subscription as part of the session's state.
func (sub *subscription) stored() wire.SessionSubscription {
	out := sub.SessionSubscription
	for _, t := range sub.targets {
		stored := wire.SessionTarget{Topic: t.topic.name, Pattern: t.filter.Pattern, Retained: t.retained}
		for i, from := range t.filter.From {
			if i >= len(t.topic.partitions) || t.topic.partitions[i].next < from {
				stored.From = &wire.SessionPosition{Topic: t.topic.id, Offsets: t.filter.From}
			}
		}
		out.Targets = append(out.Targets, stored)
	}
	return out
}

// Subscribe adds subscriptions, saves the session, and passes the results to confirm before it sends anything further. An
// error means that the session was not saved, and that the connection must end.
func (s *Session) Subscribe(ctx context.Context, wanted []Subscription, confirm func([]Subscribed)) error {
	s.hold()
	defer s.release()
	results, known := make([]Subscribed, len(wanted)), topicEnds{}
	for i := range wanted {
		w := wanted[i]
		if w.Group != "" {
			w.QoS = min(w.QoS, 1)
		}
		results[i] = Subscribed{QoS: w.QoS, Err: s.subscribe(ctx, &w, known)}
	}
	if err := s.boundRetained(ctx, known); err != nil {
		return err
	}
	if err := s.awaitSave(ctx); err != nil {
		return err
	}
	confirm(results)
	return nil
}

// topicEnds has the offsets at which the subscriptions of one call begin.
type topicEnds map[protocol.TopicID][]protocol.Offset

func (s *Session) subscribe(ctx context.Context, w *Subscription, known topicEnds) error {
	sub := &subscription{SessionSubscription: wire.SessionSubscription{
		Name: w.Name, QoS: w.QoS, NoLocal: w.NoLocal, KeepRetain: w.KeepRetain, Identifier: w.Identifier, Group: w.Group,
	}}
	old, err := s.checkLimits(w)
	if err == nil {
		err = s.authorize(sub, w.Targets)
	}
	if err == nil && w.Group != "" {
		err = s.joinGroups(ctx, sub)
	}
	for i := 0; err == nil && w.Group == "" && i < len(sub.targets); i++ {
		err = s.locate(ctx, sub.targets[i], known)
		if err == nil && (w.Retained == RetainedAlways || w.Retained == RetainedIfNew && old == nil) {
			err = s.locateRetained(ctx, sub.targets[i])
		}
	}
	switch {
	case err != nil:
		sub.releaseRights()
	case w.Group != "":
		s.installShared(ctx, sub, old)
	default:
		s.install(sub, old)
	}
	return err
}

// checkLimits checks that the session has room for a subscription, and returns the one that it replaces.
func (s *Session) checkLimits(w *Subscription) (old *subscription, err error) {
	count, bytes := 1, len(w.Name)
	for _, t := range w.Targets {
		bytes += len(t.Topic) + len(t.Pattern)
		if err := keyfilter.Validate(wire.KeyFilter{Kind: wire.FilterPattern, Text: []byte(t.Pattern)}); err != nil {
			return nil, err
		}
	}
	for _, sub := range s.subscriptions { // only this goroutine changes them
		if sub.Name == w.Name {
			old = sub
			continue
		}
		count, bytes = count+1, bytes+len(sub.Name)
		for _, t := range sub.targets {
			bytes += len(t.topic.name) + len(t.filter.Pattern)
		}
	}
	if count > maxSubscriptions || bytes > maxSubscriptionBytes {
		return nil, protocol.Errorf(protocol.CodeLimitExceeded, "a session can have %d subscriptions with %d bytes", maxSubscriptions, maxSubscriptionBytes)
	}
	if old != nil && old.Group != w.Group {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "a subscription cannot change its group")
	}
	if w.Group != "" {
		return old, s.checkShared(w)
	}
	return old, nil
}

// acquireRight checks the client's right on a target of a subscription.
func (s *Session) acquireRight(sub *subscription, topic, pattern string) (release func(), err error) {
	if sub.Group != "" {
		return s.guard.Share(topic, pattern, sub.Group)
	}
	return s.guard.Subscribe(topic, pattern)
}

// authorize gives a subscription the targets that the client may read. Their topics have only a name so far.
func (s *Session) authorize(sub *subscription, wanted []Target) error {
	var refused error
	for _, w := range wanted {
		release, err := s.acquireRight(sub, w.Topic, w.Pattern)
		if err != nil && w.Required {
			return err
		}
		if refused = cmp.Or(refused, err); err == nil {
			sub.targets = append(sub.targets, &target{
				sub: sub, topic: &topicReader{name: w.Topic}, filter: fanout.Filter{Pattern: w.Pattern}, release: release, required: w.Required,
			})
		}
	}
	if len(sub.targets) > 0 {
		return nil
	}
	return cmp.Or[error](refused, protocol.Errorf(protocol.CodeInvalidRequest, "the subscription concerns no topic"))
}

// locate finds the topic of a new target, and makes the target begin at its end.
func (s *Session) locate(ctx context.Context, t *target, known topicEnds) error {
	info, err := s.m.cfg.Topic(ctx, t.topic.name)
	if err != nil {
		return err
	}
	t.topic.id = info.ID
	t.filter.From, err = s.ends(ctx, info.ID, known)
	return err
}

// locateRetained makes a new target begin with the retained messages. boundRetained completes its cursor.
func (s *Session) locateRetained(ctx context.Context, t *target) error {
	bucket, err := s.m.cfg.Retained(ctx, t.topic.id)
	if errors.Is(err, protocol.ErrTopicExists) { // nothing can be retained
		return nil
	} else if err != nil {
		return err
	}
	t.retained = &wire.RetainedCursor{Ends: &wire.SessionPosition{Topic: bucket.ID}}
	return nil
}

// boundRetained limits new targets to the messages that are retained now. The targets must be reading their topics: a
// message is written to the bucket first, so only then is one beyond the end of the bucket sure to arrive through the
// topic. The session must be held, so that nothing else changes the cursors.
func (s *Session) boundRetained(ctx context.Context, known topicEnds) error {
	fresh := topicEnds{}
	for _, sub := range s.subscriptions {
		for _, t := range sub.targets {
			if t.retained == nil || t.retained.Ends == nil || len(t.retained.Ends.Offsets) > 0 {
				continue
			}
			bucket, cache := t.retained.Ends, fresh
			if t.topic.targets == 1 { // its reader has begun exactly at the known ends, and the topic may be its own bucket
				cache = known
			}
			ends, err := s.ends(ctx, bucket.Topic, cache)
			if err != nil {
				return err
			}
			s.mu.Lock()
			if bucket.Offsets = ends; slices.Max(ends) == 0 { // an empty bucket is not worth a request
				t.retained = nil
			}
			s.mu.Unlock()
		}
	}
	return nil
}

func (s *Session) ends(ctx context.Context, id protocol.TopicID, known topicEnds) ([]protocol.Offset, error) {
	if known[id] == nil {
		ends, err := s.m.cfg.Hub.Ends(ctx, id)
		if err != nil {
			return nil, err
		}
		known[id] = ends
	}
	return known[id], nil
}

// install starts a subscription in place of old, which may be nil. A target that both have continues without a gap.
func (s *Session) install(sub, old *subscription) {
	var added, dropped []*target
	if old != nil {
		old.releaseRights()
	}
	s.mu.Lock()
	if old == nil {
		s.subscriptions, added = append(s.subscriptions, sub), sub.targets
	} else {
		dropped = old.targets
		for i, t := range sub.targets {
			same := slices.IndexFunc(dropped, t.same)
			if t.sub = old; same < 0 {
				added = append(added, t)
				continue
			}
			dropped[same].retained = cmp.Or(t.retained, dropped[same].retained)
			dropped[same].release, sub.targets[i] = t.release, dropped[same]
			dropped = slices.Delete(dropped, same, same+1)
		}
		old.SessionSubscription, old.targets = sub.SessionSubscription, sub.targets
	}
	s.retainedDue = s.retainedDue || slices.ContainsFunc(sub.targets, func(t *target) bool { return t.retained != nil })
	starts := s.bind(added, func(t *target) []protocol.Offset { return t.filter.From })
	s.mu.Unlock()
	s.startTargets(starts)
	s.stopTargets(dropped)
}

// Unsubscribe removes subscriptions, saves the session, and reports which of them existed. After an error the connection
// must end.
func (s *Session) Unsubscribe(ctx context.Context, names []string) ([]bool, error) {
	existed := make([]bool, len(names))
	for i, name := range names {
		at := slices.IndexFunc(s.subscriptions, func(sub *subscription) bool { return sub.Name == name })
		if existed[i] = at >= 0; at < 0 {
			continue
		}
		s.mu.Lock()
		sub := s.subscriptions[at]
		s.subscriptions = slices.Delete(s.subscriptions, at, at+1)
		s.mu.Unlock()
		sub.releaseRights()
		s.stopTargets(sub.targets)
		s.leaveGroups(ctx, sub.targets)
	}
	return existed, s.awaitSave(ctx)
}

// restoreSubscriptions starts the subscriptions of a stored session. One whose right the client has lost stays, and
// delivers again when the right returns.
func (s *Session) restoreSubscriptions(ctx context.Context, state *wire.SessionState) error {
	var subscriptions []*subscription
	var all []*target
	for _, stored := range state.Subscriptions {
		sub := &subscription{SessionSubscription: stored}
		for _, st := range stored.Targets {
			info, err := s.m.cfg.Topic(ctx, st.Topic)
			if err != nil {
				return err
			}
			t := &target{sub: sub, topic: &topicReader{name: st.Topic, id: info.ID}, filter: fanout.Filter{Pattern: st.Pattern}, retained: st.Retained}
			if st.From != nil && st.From.Topic == info.ID {
				t.filter.From = st.From.Offsets
			}
			sub.targets = append(sub.targets, t)
		}
		sub.Targets, subscriptions, all = nil, append(subscriptions, sub), append(all, sub.targets...)
	}
	for _, t := range all {
		t.release, _ = s.acquireRight(t.sub, t.topic.name, t.filter.Pattern)
	}
	s.mu.Lock()
	all = slices.DeleteFunc(all, func(t *target) bool {
		if t.sub.Group != "" && t.release != nil {
			s.startMember(t)
		}
		return t.sub.Group != ""
	})
	s.subscriptions, s.retainedDue = subscriptions, true
	starts := s.bind(all, func(t *target) []protocol.Offset { // a topic that was created again starts at 0
		if i := slices.IndexFunc(state.Positions, func(p wire.SessionPosition) bool { return p.Topic == t.topic.id }); i >= 0 {
			return state.Positions[i].Offsets
		}
		return nil
	})
	s.savedPosition = s.position()
	s.mu.Unlock()
	s.startTargets(starts)
	return nil
}
