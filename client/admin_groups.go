package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// GroupOffset is the offset that a Kafka consumer group has committed on one partition. It may lie outside the log.
type GroupOffset struct {
	Group     string // any text, so quote it for display
	Partition protocol.Partition
	Offset    protocol.Offset // of the next record to consume
	Metadata  string          // the text that was committed with the offset
	Consumer  string          // the member to which the partition is assigned; empty if there is none
}

// Internal reports whether the topic is one in which brokers store Kafka consumer groups or transactions.
func (t *Topic) Internal() bool { return protocol.InternalTopic(t.Name, t.Config.Compacted) }

// GroupOffsets returns the committed offsets of Kafka consumer groups by topic, sorted by group and partition. If topic
// is empty, it covers all topics that the client may see. If some coordinators do not respond within two seconds, it
// returns the offsets of the others together with an error.
func (a *Admin) GroupOffsets(ctx context.Context, topic string) (map[string][]GroupOffset, error) {
	var out map[string][]GroupOffset
	err := a.retryLeaders(ctx, func() error {
		offsets, err := a.groupOffsets(ctx, topic)
		if out == nil || ctx.Err() == nil { // an attempt that was cut short knows less than the previous one
			out = offsets
		}
		return err
	})
	for _, offsets := range out {
		slices.SortFunc(offsets, func(x, y GroupOffset) int {
			return cmp.Or(cmp.Compare(x.Group, y.Group), cmp.Compare(x.Partition, y.Partition))
		})
	}
	if err != nil {
		return out, fmt.Errorf("trunkline: consumer groups: %w", a.c.closedOr(err))
	}
	return out, nil
}

// groupOffsets asks every coordinator once.
func (a *Admin) groupOffsets(ctx context.Context, topic string) (map[string][]GroupOffset, error) {
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{ListGroupOffsets: &wire.ListGroupOffsets{}})
	switch {
	case err != nil:
		return nil, err
	case resp.ListGroupOffsets == nil:
		return nil, errEmptyResponse
	case len(resp.ListGroupOffsets.Coordinators) == 0:
		return nil, nil
	}
	var id protocol.TopicID
	if topic != "" {
		info, err := a.c.cluster.Topic(ctx, topic)
		if err != nil {
			return nil, err
		}
		defer a.c.cluster.Release(topic)
		id = info.ID
	}
	out := map[string][]GroupOffset{}
	var mu sync.Mutex
	var asked sync.WaitGroup
	for p, coordinator := range resp.ListGroupOffsets.Coordinators {
		asked.Go(func() {
			offsets, failed := a.coordinatedOffsets(ctx, coordinator, wire.ListGroupOffsets{Topic: id, Partition: new(protocol.Partition(p))})
			mu.Lock()
			defer mu.Unlock()
			if failed != nil {
				err = fmt.Errorf("partition %d of %s: %w", p, protocol.GroupsTopic, failed)
			}
			for _, o := range offsets {
				out[o.Topic] = append(out[o.Topic], GroupOffset{o.Group, o.Partition, o.Offset, o.Metadata, o.Consumer})
			}
		})
	}
	asked.Wait()
	return out, err
}

// coordinatedOffsets reads all pages of one partition of the groups topic.
func (a *Admin) coordinatedOffsets(ctx context.Context, coordinator protocol.BrokerID, r wire.ListGroupOffsets) (all []wire.GroupOffset, err error) {
	for {
		resp, err := a.askLeader(ctx, coordinator, &wire.Request{ListGroupOffsets: &r})
		if err == nil && resp.ListGroupOffsets == nil {
			err = errEmptyResponse
		}
		if err != nil {
			return nil, err
		}
		all = append(all, resp.ListGroupOffsets.Offsets...)
		r.After = resp.ListGroupOffsets.Next
		if len(r.After) == 0 {
			return all, nil
		}
	}
}

// askLeader sends a request to a partition's leader, which is 0 if there is none, and waits as broadcast does.
func (a *Admin) askLeader(ctx context.Context, leader protocol.BrokerID, req *wire.Request) (*wire.Response, error) {
	if leader == 0 {
		return nil, protocol.Errorf(protocol.CodeUnavailable, "it has no leader")
	}
	answer := a.broadcast(ctx, []protocol.BrokerID{leader}, req)[leader]
	return answer.resp, answer.err
}

// GroupLag reports how far consumer groups are behind on a topic, given its offsets from [Admin.GroupOffsets]. A
// group's lag covers only the partitions on which it has committed. If some leaders do not respond within two seconds,
// it returns the results for the other partitions together with an error.
func (a *Admin) GroupLag(ctx context.Context, topic string, offsets []GroupOffset) ([]SubscriptionLag, error) {
	if len(offsets) == 0 {
		return nil, nil
	}
	info, err := a.c.cluster.Topic(ctx, topic)
	if err != nil {
		return nil, fmt.Errorf("trunkline: lag of the consumer groups of %q: %w", topic, a.c.closedOr(err))
	}
	defer a.c.cluster.Release(topic)
	measured := make([]wire.MeasuredLag, len(offsets))
	if err = a.retryLeaders(ctx, func() error { return a.measureLag(ctx, info.ID, offsets, measured) }); err != nil {
		err = fmt.Errorf("trunkline: lag of the consumer groups of %q: %w", topic, a.c.closedOr(err))
	}
	var out []SubscriptionLag
	for i, o := range offsets {
		m := measured[i]
		if !m.Leading {
			continue
		}
		if len(out) == 0 || out[len(out)-1].Subscription != o.Group {
			out = append(out, SubscriptionLag{Subscription: o.Group, Group: true})
		}
		l := PartitionLag{Partition: o.Partition, Cursor: max(o.Offset, m.Start), Active: o.Consumer, Oldest: time.Duration(m.OldestMillis) * time.Millisecond}
		l.setEnd(m.Next, m.Skipped.Gaps())
		sum := &out[len(out)-1]
		sum.add(l)
		if o.Consumer != "" {
			sum.Consumers = append(sum.Consumers, o.Consumer)
		}
	}
	sortConsumers(out)
	return out, err
}

// measureLag asks the leaders about those offsets that have not been measured yet.
func (a *Admin) measureLag(ctx context.Context, topic protocol.TopicID, offsets []GroupOffset, measured []wire.MeasuredLag) error {
	byLeader := map[protocol.BrokerID][]int{}
	for i, o := range offsets {
		if !measured[i].Leading {
			l, _ := a.c.cluster.Leader(protocol.TopicPartition{Topic: topic, Partition: o.Partition})
			byLeader[l.Broker] = append(byLeader[l.Broker], i)
		}
	}
	errs := make([]error, len(offsets))
	var asked sync.WaitGroup
	for leader, all := range byLeader {
		asked.Go(func() {
			for some := range slices.Chunk(all, wire.MaxLagPositions) {
				r := &wire.MeasureLag{Topic: topic}
				for _, i := range some {
					r.Positions = append(r.Positions, wire.LagPosition{Partition: offsets[i].Partition, Offset: offsets[i].Offset})
				}
				resp, err := a.askLeader(ctx, leader, &wire.Request{MeasureLag: r})
				if err == nil && (resp.MeasureLag == nil || len(resp.MeasureLag.Lags) != len(some)) {
					err = errEmptyResponse
				}
				errs[some[0]] = err
				if err != nil {
					return
				}
				for k, i := range some {
					measured[i] = resp.MeasureLag.Lags[k]
				}
			}
		})
	}
	asked.Wait()
	if i := slices.IndexFunc(measured, func(m wire.MeasuredLag) bool { return !m.Leading }); i >= 0 {
		return fmt.Errorf("partition %d: %w", offsets[i].Partition, cmp.Or[error](errs[i], protocol.Errorf(protocol.CodeUnavailable, "its leader has changed")))
	}
	return nil
}

const (
	// importBytes bounds the offsets of one request, so that it fits in a frame beside the group's name.
	importBytes = protocol.MaxControlBytes / 2
	// importedOffsetBytes is the most that an offset takes without its metadata.
	importedOffsetBytes = 20
	// importTimeout is how long a group may be without a coordinator before its import fails.
	importTimeout = 30 * time.Second
)

// ImportGroupOffsets commits offsets of consumer groups on a topic, and returns how many. It keeps the offsets that a
// group already has, so it is safe to repeat. It fails with [ErrInUse] if a group that lacks some reads the topic. It needs
// the right to consume the topic as each group.
func (a *Admin) ImportGroupOffsets(ctx context.Context, topic string, offsets []GroupOffset) (committed int, err error) {
	return a.commitGroupOffsets(ctx, topic, offsets, false)
}

// ReplaceGroupOffsets is [Admin.ImportGroupOffsets], but overwrites the offsets that the groups have. They must have
// no members.
func (a *Admin) ReplaceGroupOffsets(ctx context.Context, topic string, offsets []GroupOffset) (committed int, err error) {
	return a.commitGroupOffsets(ctx, topic, offsets, true)
}

func (a *Admin) commitGroupOffsets(ctx context.Context, topic string, offsets []GroupOffset, replace bool) (committed int, err error) {
	info, err := a.c.cluster.Topic(ctx, topic)
	if err != nil {
		return 0, fmt.Errorf("trunkline: import the consumer groups of %q: %w", topic, a.c.closedOr(err))
	}
	defer a.c.cluster.Release(topic)
	for len(offsets) > 0 {
		r := &wire.ImportGroupOffsets{Group: offsets[0].Group, Topic: info.ID, Replace: replace}
		for size := 0; len(offsets) > 0 && offsets[0].Group == r.Group && size < importBytes; offsets = offsets[1:] {
			o := &offsets[0]
			r.Offsets = append(r.Offsets, wire.ImportedOffset{Partition: o.Partition, Offset: o.Offset, Metadata: o.Metadata})
			size += importedOffsetBytes + len(o.Metadata)
		}
		n, err := a.importOffsets(ctx, r)
		if err != nil {
			return committed, fmt.Errorf("trunkline: import consumer group %.64q of %q: %w", r.Group, topic, a.c.closedOr(err))
		}
		committed += n
	}
	return committed, nil
}

// importOffsets sends a request to any broker, follows its redirection to the coordinator, and retries for up to
// importTimeout.
func (a *Admin) importOffsets(ctx context.Context, r *wire.ImportGroupOffsets) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, importTimeout)
	defer cancel()
	req := &wire.Request{ImportGroupOffsets: r}
	for attempt := 0; ; attempt++ {
		brokers := a.brokers()
		resp, err := a.askLeader(ctx, brokers[attempt%len(brokers)], req)
		if e, ok := errors.AsType[*protocol.Error](err); ok && e.Leader != 0 {
			resp, err = a.askLeader(ctx, e.Leader, req)
		}
		switch {
		case err == nil && resp.ImportGroupOffsets == nil:
			return 0, errEmptyResponse
		case err == nil:
			return int(resp.ImportGroupOffsets.Committed), nil
		case !isTransient(err) || !wait.For(ctx, leaderRetryDelay):
			return 0, err
		}
	}
}
