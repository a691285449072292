package backend

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A consumer acknowledges the records that its filter skips, so all consumers of a subscription must have the filter
// that it stores. What counts is the filter that remains after the client's rights have narrowed it.

// viewOf returns wire.ConsumeOpenOK.View. Applications store it in the positions of watches, so it must not change.
func (b *Backend) viewOf(topic protocol.TopicID, scope *keyscope.Scope) uint64 {
	var creation uint64 // random, and kept by replicas, standby sites and restores
	if b.cfg.Subscriptions != nil {
		if t, known := b.cfg.Subscriptions.Image().Topic(topic); known {
			creation = t.CreateRequestID
		}
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", creation, scope.Text()))
	return max(1, binary.BigEndian.Uint64(sum[:]))
}

// admitFilter checks that a consumer has the filter of its subscription. It creates a subscription that is new with it.
func (p *Principal) admitFilter(ctx context.Context, part Partition, o *wire.ConsumeOpen, filter string) error {
	r := p.b.registry
	if stored, _ := r.Filter(o.Topic, o.Subscription); stored == "" && filter == "" {
		return nil // if this copy is old, the consumer still skips nothing until followSelections ends it
	}
	r.Refresh(ctx)
	if _, exists := r.Filter(o.Topic, o.Subscription); !exists && filter != "" {
		validNames := protocol.ValidName(o.Subscription) && protocol.ValidName(o.Consumer)
		hasReaderOptions := o.AnyReplica || o.StopAtEnd
		if !validNames || hasReaderOptions {
			return nil // it is refused later, and must leave no record
		}
		if _, _, leads := part.Leading(); !leads {
			return protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead the partition")
		}
		if _, err := consume.ResolveOffset(part, o.From); err != nil {
			return err
		}
		if err := r.CreateFiltered(ctx, o.Topic, o.Subscription, filter); err != nil {
			return err
		}
	}
	return p.checkFilter(o.Topic, o.Subscription, filter)
}

// filterShownTo returns a subscription's filter if the client may read all keys, because it may name any of them.
func (b *Backend) filterShownTo(who *access.Caller, topic protocol.TopicID, subscription string) string {
	filter, _ := b.registry.Filter(topic, subscription)
	if filter == "" || who.Rights.Observes() || who.Rights.May(protocol.RoleConsume, b.topic(topic).Name, subscription) {
		return filter
	}
	return ""
}

// checkFilter compares a filter with the one that this broker's copy of the metadata has for a subscription.
func (p *Principal) checkFilter(topic protocol.TopicID, subscription, filter string) error {
	stored, _ := p.b.registry.Filter(topic, subscription)
	visible := p.b.filterShownTo(p.who.Load(), topic, subscription) != ""
	return topicrules.CheckFilter(p.b.topic(topic).Name, subscription, stored, filter, visible)
}

// admitWorker refuses a worker that would change which records its subscription gets. A worker that names no key
// pattern, or that reconnects, follows the stored one.
func (p *Principal) admitWorker(ctx context.Context, o *wire.WorkOpen) error {
	if p.IsBroker() { // it attaches a member of a group, and changes nothing
		return nil
	}
	r := p.b.registry
	check := func() error {
		if err := p.checkFilter(o.Topic, o.Subscription, ""); err != nil {
			return err
		}
		pattern, exists := r.KeyPattern(o.Topic, o.Subscription)
		if !exists {
			return cmp.Or(topicrules.CheckFirstQueue(p.b.topic(o.Topic).Name, o, r.Shared(o.Topic)), p.b.checkRoomForQueue(o))
		}
		followsStored := o.Policy == nil || o.Policy.KeyPattern == "" || o.Again
		if followsStored || o.Policy.KeyPattern == pattern {
			return nil
		}
		return protocol.Errorf(protocol.CodeInvalidRequest, "subscription %s has the key pattern %q, but the worker's policy has %q: "+
			"use another subscription, or change it with `trunkline subscription policy %s %[1]s --key-pattern`",
			o.Subscription, pattern, o.Policy.KeyPattern, p.b.topic(o.Topic).Name)
	}
	if check() == nil && (o.Policy == nil || o.Policy.KeyPattern == "") {
		return nil
	}
	r.Refresh(ctx)
	return check()
}

// checkRoomForQueue refuses a new shared subscription if its queues would leave streams less than a tenth of their budget.
func (b *Backend) checkRoomForQueue(o *wire.WorkOpen) error {
	pool, led := b.cfg.Budgets.Objects, 0
	if pool == nil || o.Again {
		return nil
	}
	for _, p := range b.topic(o.Topic).Partitions {
		if leader, _ := b.cfg.Leaders.Leader(protocol.TopicPartition{Topic: o.Topic, Partition: p.Partition}); leader == b.cfg.Self {
			led++
		}
	}
	if led == 0 || pool.Deducted()+led*queue.QueueBytes <= pool.Limit()/10*9 {
		return nil
	}
	return protocol.Errorf(protocol.CodeLimitExceeded, "broker %d has no memory for queue %s on %d more partitions (budget objects): "+
		"delete queues, give all brokers more memory, or add brokers", b.cfg.Self, o.Subscription, led)
}

// setFilter replaces the key filter of a subscription.
func (b *Backend) setFilter(ctx context.Context, r *wire.SubscriptionPolicy) (*wire.SubscriptionPolicyOK, error) {
	if r.Set != nil {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "a subscription cannot have both a policy and a key filter")
	}
	filter, err := keyfilter.NormalizeText(r.Filter)
	if err != nil {
		return nil, err
	}
	if err := b.registry.SetFilter(ctx, r.Topic, r.Subscription, filter); err != nil {
		return nil, err
	}
	return &wire.SubscriptionPolicyOK{FilterSet: true}, nil
}

// selection is an open stream that depends on a stored filter, or on the keys to which its client is limited. Once it
// is in a selectionSet, only followSelections uses it.
type selection struct {
	c      *Consumer
	filter string
	scope  *keyscope.Scope
	rights *access.Rights // the last that were found to give that scope
	// unchecked says that the stream opened before filters could be stored. Its subscription then gets its filter.
	unchecked bool
}

// selectionSet has at most one entry for each open consume stream.
type selectionSet struct {
	wake chan struct{}
	mu   sync.Mutex
	all  map[*selection]struct{}
}

func (s *selectionSet) add(one *selection) (remove func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = map[*selection]struct{}{}
	}
	s.all[one] = struct{}{}
	wait.Signal(s.wake) // the filter or the rights may have changed while the stream opened
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.all, one)
	}
}

func (s *selectionSet) list() []*selection {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.all))
}

// followSelections ends the streams whose filters or rights have changed.
func (b *Backend) followSelections(ctx context.Context) {
	for {
		changed := b.cfg.Meta.Changed()
		for _, s := range b.selections.list() {
			s.followRights()
			s.followFilter(ctx)
		}
		select {
		case <-changed:
		case <-b.selections.wake:
		case <-ctx.Done():
		}
		if !wait.For(ctx, claimPause) {
			return
		}
	}
}

// followRights makes a limited client open its stream again, and so get the keys that a grant has added.
func (s *selection) followRights() {
	rights := s.c.p.who.Load().Rights
	if s.scope == nil || rights == s.rights {
		return
	}
	s.rights = rights
	if limitedScope(rights, s.scope.Use()).Text() != s.scope.Text() {
		s.c.End(protocol.Errorf(protocol.CodeUnavailable, "the client's rights on the topic's keys have changed"))
	}
}

func (s *selection) followFilter(ctx context.Context) {
	b, topic, name := s.c.p.b, s.c.tp.Topic, s.c.name
	if name == "" || !b.registry.StoresFilters() {
		return
	}
	if stored, _ := b.registry.Filter(topic, name); s.unchecked && stored == "" && s.filter != "" {
		ctx, cancel := context.WithTimeout(ctx, claimTimeout)
		defer cancel()
		if err := b.registry.AdoptFilter(ctx, topic, name, s.filter); err != nil {
			b.cfg.Log.Debug("a subscription has no stored filter yet", "subscription", name, "err", err)
			wait.Signal(b.selections.wake)
			return
		}
	}
	s.unchecked = false
	if stored, _ := b.registry.Filter(topic, name); stored != s.filter {
		// The next opening decides with current metadata.
		s.c.End(protocol.Errorf(protocol.CodeUnavailable, "the key filter of subscription %s has changed", name))
	}
}
