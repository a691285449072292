package meta

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// claimGrace is how long a claim holds before its subscription has a record. The record follows the first cursor, and a
// consumer that is refused after its claim leaves none.
const claimGrace = time.Minute

// claim says who owns a subscription, from LevelRelease05 on.
//
// It is no part of the [Subscription], because each leader of a topic removes that record before its own cursors, and
// the cursors that stay restore it. The owner must outlast that, or could not finish a deletion. A claim whose
// subscription is gone binds nobody, and stays until it is replaced or its room is needed.
//
// There are at most MaxSubscriptions claims, and MaxTopicSubscriptions on one topic.
type claim struct {
	name string
	access.Owner
	timeMs   int64  // when it was made; 0 once the subscription's record has been removed
	revision uint64 // version of the image that stored it
}

func (c *claim) fresh(nowMs int64) bool { return nowMs < c.timeMs+claimGrace.Milliseconds() }

// setClaim replaces a claim if it still has the revision that the change was based on. A claim without an owner is
// removed.
type setClaim struct {
	request uint64
	topic   protocol.TopicID
	claim
}

func (im *Image) findClaim(topic protocol.TopicID, name string) (_ claim, i int, found bool) {
	all := im.claims.Get(topic)
	i, found = slices.BinarySearchFunc(all, name, func(c claim, n string) int { return cmp.Compare(c.name, n) })
	if !found {
		return claim{}, i, false
	}
	return all[i], i, true
}

// SubscriptionOwner returns the identity that has last claimed a subscription, or the zero value. It owns the
// subscription if that exists, or if fresh is set because it may be about to.
func (im *Image) SubscriptionOwner(topic protocol.TopicID, name string, now time.Time) (owner access.Owner, fresh bool) {
	c, _, found := im.findClaim(topic, name)
	return c.Owner, found && c.timeMs != 0 && c.fresh(now.UnixMilli())
}

// putClaims replaces the claims of a topic in an image that is not published yet.
func (im *Image) putClaims(topic protocol.TopicID, all []claim) {
	im.claimCount += len(all) - len(im.claims.Get(topic))
	im.claims = withList(im.claims, topic, all)
}

// endClaimGrace frees the name of a subscription whose record is removed, unless its cursors restore the record.
func (im *Image) endClaimGrace(topic protocol.TopicID, name string) {
	if _, i, found := im.findClaim(topic, name); found {
		all := slices.Clone(im.claims.Get(topic))
		all[i].timeMs = 0
		im.putClaims(topic, all)
	}
}

func (im *Image) roomForClaim(topic protocol.TopicID) bool {
	return im.claimCount < MaxSubscriptions && len(im.claims.Get(topic)) < MaxTopicSubscriptions
}

// pruneClaims removes the claims that bind nobody, from an image that is not published yet.
func (im *Image) pruneClaims(nowMs int64) {
	for topic, all := range im.claims.All() {
		im.putClaims(topic, slices.DeleteFunc(slices.Clone(all), func(c claim) bool {
			_, exists := im.findSubscription(topic, c.name)
			return !exists && !c.fresh(nowMs)
		}))
	}
}

func (s *state) setClaim(r *setClaim) result {
	old, _, found := s.image.findClaim(r.topic, r.name)
	switch _, exists := s.image.Topic(r.topic); {
	case s.image.Level < LevelRelease05:
		return refuse(protocol.Errorf(protocol.CodeUnsupported, "owners of subscriptions need level %d", LevelRelease05))
	case !exists:
		return refuse(protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic with id %d", r.topic))
	case old.revision != r.revision:
		return refuse(protocol.Errorf(protocol.CodeUnavailable, "subscription %s was claimed at the same moment", r.name))
	case !found && r.Owner.Name == "":
		return s.done(0, 0)
	}
	next := s.image.next()
	if !found && !next.roomForClaim(r.topic) {
		next.pruneClaims(r.timeMs)
		if !next.roomForClaim(r.topic) {
			return refuse(protocol.Errorf(protocol.CodeLimitExceeded, "the metadata holds the owners of at most %d subscriptions, and %d of one topic",
				MaxSubscriptions, MaxTopicSubscriptions))
		}
	}
	_, i, _ := next.findClaim(r.topic, r.name)
	all := slices.Clone(next.claims.Get(r.topic))
	if found {
		all = slices.Delete(all, i, i+1)
	}
	if r.Owner.Name != "" {
		all = slices.Insert(all, i, r.claim)
		all[i].revision = next.Version
	}
	next.putClaims(r.topic, all)
	s.image = next
	return s.done(0, 0)
}

// ChangeSubscriptionOwner stores the owner that decide returns, unless it reports false. decide may be called several
// times, and sees an image that is current.
func (s *Service) ChangeSubscriptionOwner(ctx context.Context, topic protocol.TopicID, name string, decide func() (access.Owner, bool)) error {
	if err := s.Require(LevelRelease05, "owners of subscriptions"); err != nil {
		return err
	}
	for attempt := 1; ; attempt++ {
		if err := s.Sync(ctx); err != nil {
			return err
		}
		old, _, _ := s.Image().findClaim(topic, name) // before the decision, so that a change in between is noticed
		owner, change := decide()
		if !change {
			return nil
		}
		next := claim{name: name, Owner: owner, timeMs: max(1, s.cfg.Now().UnixMilli()), revision: old.revision}
		_, err := s.change(ctx, &command{claim: &setClaim{request: randomID(), topic: topic, claim: next}})
		if !errors.Is(err, protocol.ErrUnavailable) || attempt == changeAttempts || ctx.Err() != nil {
			return err
		}
	}
}

const claimFields = 7

// claim writes topic, subscription, identity, identity's ID, adopted, time ms, revision.
func (e *encoder) claim(topic protocol.TopicID, c *claim) {
	e.uint(uint64(topic))
	e.str(c.name)
	e.str(c.Owner.Name)
	e.uint(c.ID)
	e.bool(c.Adopted)
	e.uint(uint64(c.timeMs))
	e.uint(c.revision)
}

func (d *decoder) claim() (topic protocol.TopicID, c claim) {
	topic, c.name = protocol.TopicID(d.uint()), d.str(protocol.MaxNameBytes)
	c.IdentityRef = wire.IdentityRef{Name: d.str(protocol.MaxNameBytes), ID: d.uint()}
	c.Adopted, c.timeMs, c.revision = d.bool(), d.time(), d.uint()
	return topic, c
}

func (e *encoder) setClaim(r *setClaim) {
	e.head(kindSetClaim, 1+claimFields)
	e.uint(r.request)
	e.claim(r.topic, &r.claim)
}

func (d *decoder) setClaim() *setClaim {
	r := &setClaim{request: d.uint()}
	r.topic, r.claim = d.claim()
	return r
}

// claims writes an array for each claim, by topic and subscription.
func (w *snapshotWriter) claims(im *Image) {
	w.array(im.claimCount)
	for topic, all := range im.claims.All() {
		for _, c := range all {
			w.array(claimFields)
			w.claim(topic, &c)
			w.piece(false)
		}
	}
}

func (d *snapshotReader) addClaim(im *Image) {
	extra := d.fields(claimFields)
	topic, c := d.claim()
	d.rest(extra)
	all := im.claims.Get(topic)
	if _, exists := im.Topic(topic); !exists || len(all) > 0 && all[len(all)-1].name >= c.name {
		d.fail("the owner of subscription %q of topic %d has no topic or is out of order", c.name, topic)
		return
	}
	im.putClaims(topic, append(all, c))
}
