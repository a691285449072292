package world

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// selectKeys creates a bucket, offers other filters to a subscription of it, and widens the rights of a watch. With the
// argument resume, the watch is closed during the grant.
func (c *call) selectKeys() error {
	s := model.Selection{Span: c.open(), Topic: fmt.Sprint("selected", c.unique())}
	defer func() {
		s.To = c.now()
		c.update(func() { c.history.Selections = append(c.history.Selections, s) })
		_ = c.administer(func(ctx context.Context) error { return c.deleteTopic(ctx, c.operator.Admin(), s.Topic) }) // It may not exist.
	}()
	ctx, cancel := context.WithTimeout(c.ctx, operatorPatience)
	defer cancel()
	if _, err := c.operator.Admin().CreateBucket(ctx, s.Topic, client.BucketSpec{Partitions: c.Int("partitions")}); err != nil {
		return err
	}
	b, err := c.operator.Bucket(ctx, s.Topic)
	if err != nil {
		return err
	}
	defer closing(b)
	if err := errors.Join(errorOf(b.Put(ctx, "a/old", []byte("v"))), errorOf(b.Put(ctx, "b/old", []byte("v")))); err != nil {
		return err
	}
	if err := c.widenWatch(ctx, b, &s); err != nil {
		return err
	}
	return c.offerFilters(ctx, &s)
}

func (c *call) offerFilters(ctx context.Context, s *model.Selection) error {
	join := func(prefix string) error {
		sub, err := c.operator.Subscribe(ctx, s.Topic, "some", client.WithKeys(client.KeyPrefix(prefix)))
		if err != nil {
			return err
		}
		defer closing(sub)
		return errorOf(sub.Receive(ctx))
	}
	if err := join("a/"); err != nil {
		return err
	}
	for _, prefix := range []string{"b/", ""} {
		err := join(prefix)
		if err == nil {
			s.Admitted = append(s.Admitted, prefix)
		}
		if err := unless(err, protocol.ErrInvalidRequest); err != nil {
			return err
		}
	}
	return join("a/") // It has acknowledged nothing.
}

func (c *call) widenWatch(ctx context.Context, b *client.Bucket, s *model.Selection) error {
	admin := c.operator.Admin()
	may := func(prefix string) []client.Rule {
		return []client.Rule{{Role: protocol.RoleConsume, Topics: s.Topic, KeyPrefix: prefix}}
	}
	nc, err := c.connectNewIdentity(ctx, s.Topic, may("a/"))
	if err != nil {
		return err
	}
	defer closing(nc)
	limited, err := nc.Bucket(ctx, s.Topic)
	if err != nil {
		return err
	}
	w, err := limited.Watch(ctx)
	if err != nil {
		return err
	}
	cache := watchCache{keys: map[string]bool{}}
	if err := cache.await(ctx, w, "a/old"); err != nil {
		return err
	}
	if c.Has("resume") {
		closing(w)
	}
	if _, err := admin.ChangeIdentity(ctx, s.Topic, client.IdentityChange{Grant: may("b/")}); err != nil {
		return err
	}
	if _, err := b.Put(ctx, "b/new", []byte("v")); err != nil {
		return err
	}
	if c.Has("resume") {
		if w, err = limited.Watch(ctx, client.ResumeFrom(w.Position())); err != nil {
			return err
		}
	}
	if err := cache.await(ctx, w, "b/new"); err != nil {
		return err
	}
	if s.Incomplete = !cache.wasReset && !cache.keys["b/old"]; s.Incomplete {
		return nil
	}
	return cache.await(ctx, w, "b/old")
}

// watchCache holds the keys that a watch has reported.
type watchCache struct {
	keys               map[string]bool
	caughtUp, wasReset bool
}

// await reads events until the cache is complete and has a key.
func (k *watchCache) await(ctx context.Context, w *client.Watcher, key string) error {
	for !k.caughtUp || !k.keys[key] {
		e, err := w.Next(ctx)
		switch {
		case err != nil:
			return err
		case e.Kind == client.WatchReset:
			*k = watchCache{keys: map[string]bool{}, wasReset: true}
		case e.Kind == client.WatchCaughtUp:
			k.caughtUp = true
		case e.Kind == client.WatchPut:
			k.keys[e.Key] = true
		}
	}
	return nil
}
