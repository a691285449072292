package subscriptions

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// passPause separates two passes, so that a burst of consumers or of metadata changes causes few of them.
	passPause = 100 * time.Millisecond
	// retryPause follows a pass in which something failed.
	retryPause = time.Second
	// topicTimeout bounds how long a topic with a stalled partition delays the next pass.
	topicTimeout = 5 * time.Second
	// parallel bounds the topics that are reconciled at a time, and the partitions of each.
	parallel = 16
)

// Check schedules the reconciliation of a topic whose cursors or leaders have changed.
func (r *Registry) Check(topic protocol.TopicID) {
	r.mu.Lock()
	r.dirty[topic] = struct{}{}
	r.mu.Unlock()
	wait.Signal(r.wake)
}

// Run maintains the package's invariants until ctx ends.
func (r *Registry) Run(ctx context.Context) {
	if r.cfg.Store == nil {
		return
	}
	for seen := new(meta.Image); ; {
		changed := r.cfg.Store.Changed()
		pause := passPause
		im := r.cfg.Store.Image()
		if !r.reconcileChanged(ctx, seen, im) {
			pause = retryPause
		}
		seen = im
		if !wait.For(ctx, pause) {
			return
		}
		select {
		case <-changed:
		case <-r.wake:
		case <-ctx.Done():
			return
		}
	}
}

// reconcileChanged reconciles the topics that were scheduled or that differ between two images. It schedules again those that fail.
func (r *Registry) reconcileChanged(ctx context.Context, old, im *meta.Image) (ok bool) {
	r.mu.Lock()
	dirty := r.dirty
	r.dirty = map[protocol.TopicID]struct{}{}
	r.mu.Unlock()
	var g errgroup.Group
	g.SetLimit(parallel)
	im.Changes(old, func(t *meta.Topic) { dirty[t.ID] = struct{}{} }, func(*meta.Topic) {})
	im.SubscriptionChanges(old, func(topic protocol.TopicID) { dirty[topic] = struct{}{} })
	for id := range dirty {
		t, exists := im.Topic(id)
		if !exists {
			continue
		}
		g.Go(func() error {
			err := r.reconcileTopic(ctx, t.ID)
			if err != nil {
				r.cfg.Log.Debug("reconciling subscriptions failed", "topic", t.Name, "err", err)
				r.Check(t.ID)
			}
			return err
		})
	}
	return g.Wait() == nil
}

// ledPartitions iterates over the partitions of a topic that this broker leads.
func (r *Registry) ledPartitions(topic protocol.TopicID) iter.Seq2[protocol.TopicPartition, Partition] {
	return func(yield func(protocol.TopicPartition, Partition) bool) {
		t, ok := r.cfg.Store.Image().Topic(topic)
		for i := 0; ok && i < len(t.Partitions); i++ {
			tp := protocol.TopicPartition{Topic: topic, Partition: protocol.Partition(i)}
			if p, leads := r.cfg.Led(tp); leads && !yield(tp, p) {
				return
			}
		}
	}
}

// reconcileTopic touches neither the metadata's leader nor a lock unless an invariant is violated.
func (r *Registry) reconcileTopic(ctx context.Context, topic protocol.TopicID) (failed error) {
	ctx, cancel := context.WithTimeout(ctx, topicTimeout)
	defer cancel()
	im, names := r.cfg.Store.Image(), map[string]struct{}{}
	for tp, p := range r.ledPartitions(topic) {
		cursors := p.Cursors()
		for name, c := range cursors {
			if rec, found := im.Subscription(topic, name); !found || c.Shared && (!rec.Shared || rec.Policy == "" && c.Policy != "") {
				names[name] = struct{}{}
			}
		}
		for _, rec := range im.Subscriptions(topic) {
			if c, exists := cursors[rec.Name]; outdated(rec, tp, c, exists) {
				names[rec.Name] = struct{}{}
			}
		}
	}
	for name := range names {
		err := r.reconcile(ctx, key{topic, name})
		if e := (*protocol.Error)(nil); errors.As(err, &e) && e.Code == protocol.CodeLimitExceeded { // only a deletion helps
			r.fullLog.Do(func() {
				r.cfg.Log.Warn("a subscription does not extend to added partitions", "topic", topic, "subscription", name, "err", err)
			})
			continue
		}
		failed = cmp.Or(failed, err)
	}
	return failed
}

// Extend gives an added partition that is led here the shared subscriptions of its topic, without waiting for Run. A
// message that was cancelled before that would be delivered by the subscriptions that come later.
func (r *Registry) Extend(ctx context.Context, tp protocol.TopicPartition) error {
	p, leads := r.cfg.Led(tp)
	if !leads || !r.enabled() {
		return nil
	}
	for _, rec := range r.cfg.Store.Image().Subscriptions(tp.Topic) {
		if _, exists := p.Cursor(rec.Name); exists || !rec.Shared || int(tp.Partition) < rec.Partitions {
			continue
		}
		if err := r.reconcile(ctx, key{tp.Topic, rec.Name}); err != nil {
			return retriable(err)
		}
	}
	return nil
}

// outdated reports whether a partition violates invariant 3 or 4.
func outdated(rec meta.Subscription, tp protocol.TopicPartition, c state.Cursor, exists bool) bool {
	if !exists {
		return int(tp.Partition) >= rec.Partitions
	}
	if !c.Shared || c.Policy == rec.Policy {
		return false
	}
	policy := decodePolicy(rec.Policy)
	return policy != nil && !samePolicy(c.Policy, policy)
}

func (r *Registry) reconcile(ctx context.Context, k key) error {
	unlock, err := r.Lock(ctx, k.topic, k.name)
	if err != nil {
		return err
	}
	defer unlock()
	if err := r.adopt(ctx, k, nil); err != nil { // it also makes this broker's copy current
		return err
	}
	rec, found := r.record(k)
	if !found {
		return nil
	}
	return r.apply(ctx, k.topic, rec)
}

// apply establishes invariants 3 and 4 for the partitions that are led here. The caller holds the lock.
func (r *Registry) apply(ctx context.Context, topic protocol.TopicID, rec meta.Subscription) error {
	var g errgroup.Group
	g.SetLimit(parallel)
	for tp, p := range r.ledPartitions(topic) {
		if c, exists := p.Cursor(rec.Name); !outdated(rec, tp, c, exists) {
			continue
		}
		g.Go(func() error {
			if rec.Shared {
				return r.cfg.Share(ctx, tp, rec.Name, decodePolicy(rec.Policy))
			}
			_, err := p.Do(ctx, state.CursorOpen(rec.Name, 0))
			return err
		})
	}
	return g.Wait()
}

// adopt establishes invariants 1 and 2 for the cursors that are led here. A policy that is not nil replaces the record's. The caller
// holds the lock.
func (r *Registry) adopt(ctx context.Context, k key, policy *wire.Policy) error {
	return r.cfg.Store.ChangeSubscription(ctx, k.topic, k.name, func(rec *meta.Subscription, found bool) bool {
		found = r.mergeCursors(k, rec) || found
		if rec.Shared && policy != nil && !samePolicy(rec.Policy, policy) {
			rec.Policy = string(policy.Append(nil))
		}
		return found
	})
}

// mergeCursors completes a record from the cursors that are led here, and reports whether there are any.
func (r *Registry) mergeCursors(k key, rec *meta.Subscription) (found bool) {
	for _, p := range r.ledPartitions(k.topic) {
		c, exists := p.Cursor(k.name)
		found = found || exists
		rec.Shared, rec.Policy = rec.Shared || c.Shared, cmp.Or(rec.Policy, c.Policy)
	}
	return found
}
