package cluster

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// usageDelay is how long newly used topics are collected before the brokers are told. No update is missed, because
	// a broker then begins with its current state.
	usageDelay = 20 * time.Millisecond
	// maxNamesBytes bounds the total length of the names in a subscription. A client that uses more subscribes to all
	// topics.
	maxNamesBytes = protocol.MaxControlBytes - 1<<10
)

// usedTopic is what is known of a topic that is in use or has just been requested. Guarded by Cluster.mu.
type usedTopic struct {
	users int             // at 0, the next change of the subscription drops it
	info  *wire.TopicInfo // nil if the topic is missing or unknown
	asOf  uint64          // the version of the metadata that info comes from
}

// Topic finds a topic by name. The client then receives its updates until each call has been matched by Release.
func (c *Cluster) Topic(ctx context.Context, name string) (*wire.TopicInfo, error) {
	c.Hold(name)
	t, err := c.find(ctx, name)
	if err != nil {
		c.Release(name)
	}
	return t, err
}

// confirmTimeout bounds how long CurrentTopic waits for a broker before it trusts the image.
const confirmTimeout = 250 * time.Millisecond

// CurrentTopic is Topic for a handle that stays bound to the topic's ID. It asks a broker even about a known topic,
// because the news that the topic was re-created may still be on its way.
func (c *Cluster) CurrentTopic(ctx context.Context, name string) (*wire.TopicInfo, error) {
	c.Hold(name)
	defer c.Release(name)
	if image, _ := c.Image(); image.byName[name] != nil {
		limit := confirmTimeout
		if deadline, ok := ctx.Deadline(); ok { // A broker that hangs must leave the caller time to use the handle.
			limit = min(limit, time.Until(deadline)/4)
		}
		confirming, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		_ = c.Refresh(confirming, nil, name) // A known topic can be opened during an outage.
	}
	return c.Topic(ctx, name)
}

// find asks one broker about a topic that the image lacks, and then all connected brokers, because one may know it
// before the others. It stops waiting as soon as any broker has pushed the topic, which is already in use, because the
// one that was asked may hang.
func (c *Cluster) find(ctx context.Context, name string) (*wire.TopicInfo, error) {
	image, _ := c.Image()
	if t, ok := image.Topic(name); ok {
		return t, nil
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answered := make(chan error, 1)
	asking.Go(func() {
		err := c.Refresh(ctx, nil, name)
		if image, _ := c.Image(); err == nil && image.byName[name] == nil {
			err = c.RefreshAll(ctx, name)
		}
		answered <- err
	})
	var err error
	for done := false; ; {
		image, changed := c.Image()
		if t, ok := image.Topic(name); ok {
			return t, nil
		}
		if done {
			return nil, cmp.Or(err, error(protocol.Errorf(protocol.CodeTopicNotFound, "no topic %q", name)))
		}
		select {
		case <-changed:
		case err = <-answered:
			done = true
		}
	}
}

// Hold adds a user to a topic.
func (c *Cluster) Hold(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t, ok := c.topics[name]
	if !ok {
		t = &usedTopic{}
		c.topics[name] = t
	}
	t.users++
	if t.users == 1 {
		c.usageChanged()
	}
}

// Release removes a user from a topic.
func (c *Cluster) Release(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.topics[name]
	t.users--
	if t.users == 0 {
		c.usageChanged()
	}
}

func (c *Cluster) usageChanged() {
	wait.Signal(c.usage)
}

// runUsage tells the brokers which topics are in use. Every broker pushes their updates, so one that is cut off or dead
// withholds nothing from the client.
func (c *Cluster) runUsage() {
	for {
		select {
		case <-c.usage:
		case <-c.ctx.Done():
			return
		}
		if sleep(c.ctx, usageDelay) != nil {
			return
		}
		c.sendUsage()
	}
}

func (c *Cluster) sendUsage() {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := len(c.topics)
	maps.DeleteFunc(c.topics, func(_ string, t *usedTopic) bool { return t.users == 0 })
	if len(c.topics) < before && c.image != nil {
		c.renew(*c.image)
	}
	next := metadataSubscription(slices.Sorted(maps.Keys(c.topics)))
	if next.Named == c.subscribed.Named && slices.Equal(next.Topics, c.subscribed.Topics) {
		return
	}
	c.subscribed = next
	for _, p := range c.peers {
		if p.conn != nil {
			p.conn.Subscribe(next)
		}
	}
}

// metadataSubscription returns the subscription for the given topics.
func metadataSubscription(names []string) *wire.MetadataSubscribe {
	if !fitsInFrame(names) {
		return &wire.MetadataSubscribe{Changes: true}
	}
	return &wire.MetadataSubscribe{Changes: true, Named: true, Topics: names}
}

// fitsInFrame reports whether names fit into a frame.
func fitsInFrame(names []string) bool {
	size := 0
	for _, n := range names {
		size += len(n) + 3
	}
	return size <= maxNamesBytes
}

// metadataRequest asks for brokers and some topics; for those in use if none is named.
func (c *Cluster) metadataRequest(names []string) *wire.Request {
	if len(names) == 0 {
		c.mu.Lock()
		names = slices.Collect(maps.Keys(c.topics))
		c.mu.Unlock()
	}
	if !fitsInFrame(names) {
		return &wire.Request{Metadata: &wire.MetadataRequest{}}
	}
	return &wire.Request{Metadata: &wire.MetadataRequest{Named: true, Topics: names}}
}

// learnTopics adopts newer metadata of the topics in use, and reports whether there was any. If all is set, the topics
// that are not listed have been deleted. Called with mu held.
func (c *Cluster) learnTopics(m *wire.MetadataChange, all bool) (news bool) {
	told := func(name string, info *wire.TopicInfo) {
		t, ok := c.topics[name]
		if !ok || m.Version <= t.asOf || c.isReplaced(info) {
			return
		}
		t.asOf = m.Version
		if !sameTopic(t.info, info) {
			c.forgetLostPartitions(t.info, info)
			t.info, news = info, true
		}
	}
	listed := make(map[string]struct{})
	for i := range m.Topics {
		info := m.Topics[i] // a copy, which does not keep the others in memory
		told(info.Name, &info)
		listed[info.Name] = struct{}{}
	}
	for _, name := range m.GoneTopics {
		told(name, nil)
	}
	if !all {
		return news
	}
	for name := range c.topics {
		if _, ok := listed[name]; !ok {
			told(name, nil)
		}
	}
	return news
}

// forgetLostPartitions drops the leaders of partitions that a recovery has undone, and wakes their waiters. If they are
// added again, their epochs restart. Called with mu held.
func (c *Cluster) forgetLostPartitions(was, is *wire.TopicInfo) {
	if was == nil || is == nil || was.ID != is.ID {
		return
	}
	for p := len(is.Partitions); p < len(was.Partitions); p++ {
		tp := protocol.TopicPartition{Topic: is.ID, Partition: protocol.Partition(p)}
		close(c.leaderEntry(tp).changed)
		delete(c.leaders, tp)
	}
}

// sameTopic compares topics, which may be nil, without their leaders.
func sameTopic(a, b *wire.TopicInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.ID == b.ID && a.Config == b.Config && a.Replicas == b.Replicas &&
		slices.EqualFunc(a.Partitions, b.Partitions, func(p, q wire.PartitionInfo) bool { return slices.Equal(p.Replicas, q.Replicas) })
}
