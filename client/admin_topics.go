package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/trunkline/trunkline/client/internal/cluster"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// DefaultReplicas returns the replicas of a topic whose TopicSpec names none: three, the fewest with which a partition survives the loss
// of a broker, or the number of active brokers if that is lower.
func DefaultReplicas(brokers []Broker) int {
	active := 0
	for _, b := range brokers {
		if b.State == protocol.BrokerActive {
			active++
		}
	}
	return min(max(active, 1), 3)
}

// TopicSpec describes a topic to create.
type TopicSpec struct {
	Partitions int // default 1
	Replicas   int // default 3, or as many as there are active brokers
	TopicConfig
}

// TopicConfig is what can be altered later. Zero is no limit, or the broker's default.
type TopicConfig struct {
	Retention      time.Duration // remove records older than this
	RetentionBytes uint64        // per partition
	SegmentBytes   uint64
}

// TopicChange alters a topic. Nil fields stay as they are.
type TopicChange struct {
	Partitions     *int // only more than now
	Retention      *time.Duration
	RetentionBytes *uint64
	SegmentBytes   *uint64
	// Replicas wanted for each partition, at most as many as there are active brokers. They are added or removed one by
	// one after the call has returned; see Admin.Moves.
	Replicas *int
}

// Topic is a topic's metadata.
type Topic struct {
	ID         protocol.TopicID
	Name       string
	Config     TopicConfig
	Replicas   int              // wanted for each partition
	Partitions []TopicPartition // index is the partition
}

// TopicPartition is the placement of one partition and who leads it.
type TopicPartition struct {
	Partition protocol.Partition
	Leader    protocol.BrokerID // 0: none known
	Epoch     protocol.Epoch
	Replicas  []protocol.BrokerID
}

// TopicDescription is a topic with the state of its replicas.
type TopicDescription struct {
	ID         protocol.TopicID
	Name       string
	Config     TopicConfig
	Replicas   int // wanted for each partition
	Partitions []PartitionDescription
}

// PartitionDescription is one partition. Leader is 0 unless a replica that answered follows it; offsets are the leader's, or the best known
// without one.
type PartitionDescription struct {
	TopicPartition
	Start  protocol.Offset
	Next   protocol.Offset
	Bytes  uint64
	States []ReplicaState // one per replica, same order as Replicas
}

// ReplicaState is one replica as its broker sees it.
type ReplicaState struct {
	Broker  protocol.BrokerID
	Err     error // the broker did not answer, or its replica is not ready (ErrReplicaNotReady); the rest is zero
	Leading bool
	Start   protocol.Offset
	Next    protocol.Offset
	Bytes   uint64
	Applied uint64         // Raft index
	Epoch   protocol.Epoch // newest leader epoch that it has applied; read before the offsets
}

// CreateTopic creates a topic and returns it. If the call was repeated because an answer got lost, it
// still succeeds once.
func (a *Admin) CreateTopic(ctx context.Context, name string, spec TopicSpec) (*Topic, error) {
	if !protocol.ValidName(name) {
		return nil, fmt.Errorf("trunkline: create topic: %w", invalidName("topic", name))
	}
	partitions, replicas := cmp.Or(spec.Partitions, 1), cmp.Or(spec.Replicas, DefaultReplicas(a.c.Brokers()))
	if partitions < 0 || partitions > protocol.MaxPartitions || replicas < 0 || replicas > protocol.MaxReplicas {
		return nil, fmt.Errorf("trunkline: create topic %q: %w", name, protocol.Errorf(
			protocol.CodeInvalidConfig, "%d partitions and %d replicas, allowed are up to %d and %d",
			partitions, replicas, protocol.MaxPartitions, protocol.MaxReplicas))
	}
	if spec.Retention < 0 {
		return nil, fmt.Errorf("trunkline: create topic %q: %w", name, protocol.Errorf(
			protocol.CodeInvalidConfig, "retention %v is negative", spec.Retention))
	}
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{CreateTopic: &wire.CreateTopic{
		Name: name, Partitions: uint32(partitions), Replicas: uint32(replicas),
		Config: wire.TopicConfig{
			RetentionMillis: uint64(spec.Retention.Milliseconds()),
			RetentionBytes:  spec.RetentionBytes, SegmentBytes: spec.SegmentBytes,
		},
		RequestID: rand.Uint64(),
	}})
	if err == nil && resp.CreateTopic == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: create topic %q: %w", name, a.c.closedOr(err))
	}
	t := a.topic(resp.CreateTopic)
	return &t, nil
}

// DeleteTopic deletes a topic and its data. Producers and subscriptions of it fail with
// ErrTopicNotFound, also if the name is used again.
func (a *Admin) DeleteTopic(ctx context.Context, name string) error {
	t, err := a.c.cluster.Topic(ctx, name)
	if err != nil {
		return fmt.Errorf("trunkline: delete topic %q: %w", name, a.c.closedOr(err))
	}
	defer a.c.cluster.Release(name)
	_, unknown, err := a.c.cluster.Do(ctx, &wire.Request{
		DeleteTopic: &wire.DeleteTopic{Name: name, ID: t.ID},
	})
	if err != nil && (!unknown || !errors.Is(err, ErrTopicNotFound)) {
		return fmt.Errorf("trunkline: delete topic %q: %w", name, a.c.closedOr(err))
	}
	return nil
}

// AlterTopic changes a topic and returns it. Adding partitions moves keys to other partitions: the order
// of a key's records holds within each partition only.
func (a *Admin) AlterTopic(ctx context.Context, name string, change TopicChange) (*Topic, error) {
	req := &wire.AlterTopic{
		Name: name, RetentionBytes: change.RetentionBytes, SegmentBytes: change.SegmentBytes,
	}
	if n := change.Partitions; n != nil {
		if *n < 1 || *n > protocol.MaxPartitions {
			return nil, fmt.Errorf("trunkline: alter topic %q: %w", name, protocol.Errorf(
				protocol.CodeInvalidConfig, "%d partitions, allowed are 1 to %d", *n, protocol.MaxPartitions))
		}
		req.Partitions = new(uint32(*n))
	}
	if n := change.Replicas; n != nil {
		if *n < 1 || *n > protocol.MaxReplicas {
			return nil, fmt.Errorf("trunkline: alter topic %q: %w", name, protocol.Errorf(
				protocol.CodeInvalidConfig, "%d replicas, allowed are 1 to %d", *n, protocol.MaxReplicas))
		}
		req.Replicas = new(uint32(*n))
	}
	if r := change.Retention; r != nil {
		if *r < 0 {
			return nil, fmt.Errorf("trunkline: alter topic %q: %w", name, protocol.Errorf(
				protocol.CodeInvalidConfig, "retention %v is negative", *r))
		}
		req.RetentionMillis = new(uint64(r.Milliseconds()))
	}
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{AlterTopic: req})
	if err == nil && resp.AlterTopic == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: alter topic %q: %w", name, a.c.closedOr(err))
	}
	t := a.topic(resp.AlterTopic)
	return &t, nil
}

// ListTopics lists the topics by name.
func (a *Admin) ListTopics(ctx context.Context) ([]Topic, error) {
	topics, err := a.c.cluster.Topics(ctx)
	if err != nil {
		return nil, fmt.Errorf("trunkline: list topics: %w", a.c.closedOr(err))
	}
	list := make([]Topic, 0, len(topics))
	for i := range topics {
		list = append(list, a.topic(&topics[i]))
	}
	slices.SortFunc(list, func(x, y Topic) int { return cmp.Compare(x.Name, y.Name) })
	return list, nil
}

// topic converts metadata, with the newest leaders.
func (a *Admin) topic(t *wire.TopicInfo) Topic {
	out := Topic{ID: t.ID, Name: t.Name, Config: TopicConfig{
		Retention:      time.Duration(t.Config.RetentionMillis) * time.Millisecond,
		RetentionBytes: t.Config.RetentionBytes, SegmentBytes: t.Config.SegmentBytes,
	}, Replicas: int(t.Replicas)}
	for _, p := range t.Partitions {
		tp := protocol.TopicPartition{Topic: t.ID, Partition: p.Partition}
		l := a.c.cluster.Newer(tp, cluster.Leader{Broker: p.Leader, Epoch: p.Epoch})
		out.Partitions = append(out.Partitions, TopicPartition{
			Partition: p.Partition, Leader: l.Broker, Epoch: l.Epoch, Replicas: slices.Clone(p.Replicas),
		})
	}
	return out
}

// DescribeTopic asks every broker for its replicas of a topic. Brokers that do not answer within two
// seconds are listed with the error.
func (a *Admin) DescribeTopic(ctx context.Context, name string) (*TopicDescription, error) {
	info, err := a.c.topicIn(ctx, a.view, name)
	if err != nil {
		return nil, fmt.Errorf("trunkline: describe topic %q: %w", name, a.c.closedOr(err))
	}
	defer a.c.cluster.Release(name)
	asked := a.brokers()
	if a.view != 0 {
		asked = []protocol.BrokerID{a.view}
	}
	answers := a.broadcast(ctx, asked, &wire.Request{
		PartitionState: &wire.PartitionStateRequest{Topic: info.ID},
	})
	if ctx.Err() != nil {
		return nil, fmt.Errorf("trunkline: describe topic %q: %w", name, contextErr(ctx))
	}
	for _, ans := range answers {
		if ans.err != nil || ans.resp.PartitionState == nil {
			continue
		}
		a.observe(info.ID, ans.resp.PartitionState)
	}
	t := a.topic(info)
	out := &TopicDescription{ID: t.ID, Name: t.Name, Config: t.Config, Replicas: t.Replicas}
	for _, p := range t.Partitions {
		out.Partitions = append(out.Partitions, describe(p, answers))
	}
	return out, nil
}

// observe takes over the leaders that brokers claim to be themselves.
func (a *Admin) observe(topic protocol.TopicID, states *wire.PartitionStates) {
	for _, s := range states.Partitions {
		if s.Leading {
			a.c.cluster.Leaders(nil, []wire.Leader{{
				Topic: topic, Partition: s.Partition, Leader: states.Broker, Epoch: s.Epoch,
			}})
		}
	}
}

// describe puts one partition together from the answers of its replicas.
func describe(p TopicPartition, answers map[protocol.BrokerID]brokerResponse) PartitionDescription {
	if !leaderConfirmed(p, answers) {
		p.Leader = 0
	}
	d := PartitionDescription{TopicPartition: p}
	_, silent := stateOf(p.Partition, answers[p.Leader])
	for _, b := range p.Replicas {
		r := ReplicaState{Broker: b}
		s, err := stateOf(p.Partition, answers[b])
		if err != nil {
			r.Err = err
		} else {
			r.Leading, r.Start, r.Next, r.Bytes, r.Applied, r.Epoch = s.Leading, s.Start, s.Next, s.Bytes, s.Applied, s.Epoch
		}
		// The leader's offsets count; without an answer from it, those of the replica that is ahead.
		if err == nil && (b == p.Leader || (silent != nil && r.Next >= d.Next)) {
			d.Start, d.Next, d.Bytes = r.Start, r.Next, r.Bytes
		}
		d.States = append(d.States, r)
	}
	return d
}

// leaderConfirmed reports whether a replica names the partition's leader as its own: what this client heard last may be over.
func leaderConfirmed(p TopicPartition, answers map[protocol.BrokerID]brokerResponse) bool {
	return slices.ContainsFunc(p.Replicas, func(b protocol.BrokerID) bool {
		s, err := stateOf(p.Partition, answers[b])
		return err == nil && s.Leader == p.Leader
	})
}

// stateOf finds a partition in a broker's answer.
func stateOf(p protocol.Partition, ans brokerResponse) (*wire.PartitionState, error) {
	if ans.err != nil {
		return nil, ans.err
	}
	if ans.resp == nil || ans.resp.PartitionState == nil {
		return nil, errEmptyResponse
	}
	for i := range ans.resp.PartitionState.Partitions {
		if s := &ans.resp.PartitionState.Partitions[i]; s.Partition == p {
			return s, nil
		}
	}
	return nil, fmt.Errorf("%w: partition %d", ErrReplicaNotReady, p)
}

// EnsureTopic returns a topic, and creates it if there is none of that name. One that exists stays as it is, whatever spec says.
func (a *Admin) EnsureTopic(ctx context.Context, name string, spec TopicSpec) (*Topic, error) {
	t, err := a.existing(ctx, name)
	if !errors.Is(err, ErrTopicNotFound) {
		return t, err
	}
	t, err = a.CreateTopic(ctx, name, spec)
	if errors.Is(err, ErrTopicExists) { // somebody else was faster
		return a.existing(ctx, name)
	}
	return t, err
}

func (a *Admin) existing(ctx context.Context, name string) (*Topic, error) {
	info, err := a.c.cluster.Topic(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("trunkline: topic %q: %w", name, a.c.closedOr(err))
	}
	defer a.c.cluster.Release(name)
	t := a.topic(info)
	return &t, nil
}
