package meta

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/sortedmap"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Subscription is what holds for a subscription on all partitions of its topic.
type Subscription struct {
	Name string
	// Partitions is how many partitions the topic had when the subscription began. On all later ones it starts at the
	// first record.
	Partitions int
	Shared     bool
	Policy     string // an encoded wire.Policy, of which replicas read only Ordered; "": none was set
	// ShareGroup is set if a Kafka share group has created the subscription.
	ShareGroup bool
	// Filter is the keyfilter.Text of an exclusive subscription's key filter, from LevelRelease05 on; "": it gets all
	// records.
	Filter string

	revision uint64 // version of the image that last changed it
}

// Templates takes the place of the topic in records that hold settings for future subscriptions.
const Templates protocol.TopicID = 0

// holdsSubscriptions reports whether there may be records for a topic.
func (im *Image) holdsSubscriptions(topic protocol.TopicID) bool {
	_, exists := im.Topic(topic)
	return exists || topic == Templates && !im.isLegacy()
}

// basis identifies what a change of a subscription has seen: the subscription's revision, which is 0 if there was none,
// and the topic's last growth, on which it depends whether a queue may become ordered.
func (im *Image) basis(topic protocol.TopicID, s Subscription) uint64 {
	if t, ok := im.Topic(topic); ok {
		return s.revision + t.Growth.UntilMillis
	}
	return s.revision
}

// setSubscription replaces a subscription if its revision field is still the [Image.basis].
type setSubscription struct {
	request uint64
	topic   protocol.TopicID
	remove  bool
	Subscription
}

// Subscriptions returns the subscriptions of a topic by name. The caller must not change the slice.
func (im *Image) Subscriptions(topic protocol.TopicID) []Subscription {
	return im.subscriptions.Get(topic)
}

// Subscription returns one subscription of a topic.
func (im *Image) Subscription(topic protocol.TopicID, name string) (Subscription, bool) {
	i, found := im.findSubscription(topic, name)
	if !found {
		return Subscription{}, false
	}
	return im.subscriptions.Get(topic)[i], true
}

// AuthorlessPolicies returns TOPIC/SUBSCRIPTION for each policy that has a dead-letter topic and no author, and so
// escapes the check of rights. It returns none while access control is off.
func (im *Image) AuthorlessPolicies() (names []string) {
	if !im.Access.On {
		return nil
	}
	for _, t := range im.Topics() {
		for _, s := range im.subscriptions.Get(t.ID) {
			var p wire.Policy
			hasDeadLetters := s.Policy != "" && p.Decode([]byte(s.Policy)) == nil && protocol.NamesDeadLetterTopic(p.DeadLetterTo)
			if hasDeadLetters && p.Author == "" {
				names = append(names, t.Name+"/"+s.Name)
			}
		}
	}
	return names
}

func (im *Image) findSubscription(topic protocol.TopicID, name string) (int, bool) {
	return slices.BinarySearchFunc(im.subscriptions.Get(topic), name, func(s Subscription, n string) int { return cmp.Compare(s.Name, n) })
}

// putSubscriptions replaces the subscriptions of a topic in an image that is not published yet.
func (im *Image) putSubscriptions(topic protocol.TopicID, all []Subscription) {
	im.subscriptionCount += len(all) - len(im.subscriptions.Get(topic))
	im.subscriptions = withList(im.subscriptions, topic, all)
}

// withList returns a map in which a topic has a list, or no entry if that is empty.
func withList[T any](m sortedmap.Map[protocol.TopicID, []T], topic protocol.TopicID, list []T) sortedmap.Map[protocol.TopicID, []T] {
	if len(list) == 0 {
		return m.Without(topic)
	}
	return m.With(topic, list)
}

// SubscriptionChanges calls visit for each topic whose subscriptions differ from those in an earlier image.
func (im *Image) SubscriptionChanges(old *Image, visit func(protocol.TopicID)) {
	im.subscriptions.Compare(old.subscriptions, func(topic protocol.TopicID, before, after []Subscription) {
		if !slices.Equal(before, after) {
			visit(topic)
		}
	})
}

// roomForSubscription refuses another subscription of a topic.
func (im *Image) roomForSubscription(topic protocol.TopicID) *protocol.Error {
	if !im.holdsSubscriptions(topic) {
		return protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic with id %d", topic)
	}
	if topic == Templates && len(im.subscriptions.Get(topic)) >= MaxTemplates {
		return protocol.Errorf(protocol.CodeLimitExceeded, "the metadata holds the settings of at most %d share groups", MaxTemplates)
	}
	if im.subscriptionCount >= MaxSubscriptions || topic != Templates && len(im.subscriptions.Get(topic)) >= MaxTopicSubscriptions {
		return protocol.Errorf(protocol.CodeLimitExceeded, "the metadata holds at most %d subscriptions, and %d of one topic: delete some",
			MaxSubscriptions, MaxTopicSubscriptions)
	}
	return nil
}

// checkSubscriptionReserve applies [access.CheckReserve] to the tenant of a topic that gets another subscription.
func (im *Image) checkSubscriptionReserve(topic protocol.TopicID) error {
	t, _ := im.Topic(topic)
	tenants := im.tenantPatterns(t.Name)
	if len(tenants) == 0 || !access.InReserve(im.subscriptionCount+1, MaxSubscriptions) {
		return nil
	}
	own := 1
	for id, all := range im.subscriptions.All() {
		if other, ok := im.Topic(id); ok && protocol.MatchesPattern(tenants[0], other.Name) {
			own += len(all)
		}
	}
	return access.CheckReserve("tenant "+tenants[0], "subscriptions", own, im.subscriptionCount+1, MaxSubscriptions)
}

func (s *state) setSubscription(r *setSubscription) result {
	im := s.image
	if im.Level < LevelRelease05 {
		r.Filter = "" // earlier releases ignore the field
	}
	old, found := im.Subscription(r.topic, r.Name)
	if im.basis(r.topic, old) != r.revision {
		return refuse(protocol.Errorf(protocol.CodeUnavailable, "subscription %s was changed at the same moment", r.Name))
	}
	if !found && r.remove {
		return s.done(0, 0)
	}
	if err := im.roomForSubscription(r.topic); !found && err != nil {
		return refuse(err)
	}
	next, all := im.next(), slices.Clone(im.subscriptions.Get(r.topic))
	i, _ := im.findSubscription(r.topic, r.Name)
	if found {
		all = slices.Delete(all, i, i+1)
	}
	if r.remove {
		next.endClaimGrace(r.topic, r.Name)
	} else {
		all = slices.Insert(all, i, r.Subscription)
		all[i].revision = next.Version
	}
	next.putSubscriptions(r.topic, all)
	s.image = next
	return s.done(0, 0)
}

// ChangeSubscription lets change edit the newest version of a subscription, and stores the result if it differs. change
// returns whether the subscription exists afterwards, and may be called several times. A subscription that was not
// found has the topic's partition count.
func (s *Service) ChangeSubscription(ctx context.Context, topic protocol.TopicID, name string, change func(sub *Subscription, found bool) bool) error {
	for attempt := 1; ; attempt++ {
		if err := s.Sync(ctx); err != nil {
			return err
		}
		im := s.Image()
		old, found := im.Subscription(topic, name)
		old.Name = name
		if t, ok := im.Topic(topic); ok && !found {
			old.Partitions = len(t.Partitions)
		}
		r := &setSubscription{request: randomID(), topic: topic, Subscription: old}
		r.remove = !change(&r.Subscription, found)
		staysAbsent := r.remove && !found
		staysEqual := !r.remove && found && r.Subscription == old
		if staysAbsent || staysEqual {
			return nil
		}
		if err := im.roomForSubscription(topic); !found && err != nil {
			return err
		}
		if !found && topic != Templates {
			if err := im.checkSubscriptionReserve(topic); err != nil {
				return err
			}
		}
		r.revision = im.basis(topic, old)
		_, err := s.change(ctx, &command{subscription: r})
		if !errors.Is(err, protocol.ErrUnavailable) || attempt == changeAttempts || ctx.Err() != nil {
			return err
		}
	}
}

const (
	subscriptionFields    = 5
	setSubscriptionFields = 3 + subscriptionFields
)

// optionalFields counts the fields that are written only if they are set, so that lower levels keep their format.
func (s *Subscription) optionalFields() int {
	switch {
	case s.Filter != "":
		return 2
	case s.ShareGroup:
		return 1
	}
	return 0
}

func (e *encoder) subscription(s *Subscription) {
	e.str(s.Name)
	e.uint(s.revision)
	e.uint(uint64(s.Partitions))
	e.bool(s.Shared)
	e.bytes(append([]byte{}, s.Policy...))
	if s.optionalFields() > 0 {
		e.bool(s.ShareGroup)
	}
	if s.Filter != "" {
		e.str(s.Filter)
	}
}

// subscription also consumes the extra fields that follow the required ones.
func (d *decoder) subscription(extra int) Subscription {
	s := Subscription{
		Name: d.str(protocol.MaxNameBytes), revision: d.uint(), Partitions: int(d.uintMax(protocol.MaxPartitions)),
		Shared: d.bool(), Policy: d.str(maxPolicyBytes), ShareGroup: extra > 0 && d.bool(),
	}
	if extra > 1 {
		s.Filter = d.str(keyfilter.MaxTextBytes)
	}
	d.rest(extra - 2)
	return s
}

func (e *encoder) setSubscription(r *setSubscription) {
	e.head(kindSetSubscription, setSubscriptionFields+r.optionalFields())
	e.uint(r.request)
	e.uint(uint64(r.topic))
	e.bool(r.remove)
	e.subscription(&r.Subscription)
}

func (d *decoder) setSubscription(extra int) *setSubscription {
	return &setSubscription{request: d.uint(), topic: protocol.TopicID(d.uint()), remove: d.bool(), Subscription: d.subscription(extra)}
}

// subscriptions writes [[topic, name, revision, partitions, shared, policy, optionally share group and filter], ...] by
// topic and name.
func (w *snapshotWriter) subscriptions(im *Image) {
	w.array(im.subscriptionCount)
	for topic, all := range im.subscriptions.All() {
		for _, s := range all {
			w.array(1 + subscriptionFields + s.optionalFields())
			w.uint(uint64(topic))
			w.subscription(&s)
			w.piece(false)
		}
	}
}

func (d *snapshotReader) addSubscription(im *Image) {
	extra := d.fields(1 + subscriptionFields)
	topic, s := protocol.TopicID(d.uint()), d.subscription(extra)
	all := im.subscriptions.Get(topic)
	if !im.holdsSubscriptions(topic) || len(all) > 0 && all[len(all)-1].Name >= s.Name {
		d.fail("subscription %q of topic %d has no topic or is out of order", s.Name, topic)
		return
	}
	im.putSubscriptions(topic, append(all, s))
}
