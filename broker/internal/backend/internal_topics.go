package backend

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/engine/transaction"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	internalReplicas = 3
	// minChargedTopicBytes is the size limit of a topic that the brokers create for an account whose quota has no room.
	minChargedTopicBytes = 1 << 20
	// internalStartTimeout bounds the wait for the creation of an internal topic and for its first leaders.
	internalStartTimeout = 5 * time.Second
)

// internalTopics describes the topics that the brokers create for their coordinators, at their first use.
var internalTopics = map[string]struct {
	holds      string
	partitions uint32
	tombstones time.Duration // 0 means the default
}{
	protocol.GroupsTopic:       {"consumer groups", grouprecord.Partitions, 0},
	protocol.TransactionsTopic: {"transactions", transaction.Partitions, 0},
	// Every connection leaves a tombstone, which a new coordinator has to pass over.
	protocol.SessionsTopic: {"MQTT sessions", sessionstore.Partitions, time.Minute},
}

// checkInternalTopicChange refuses requests that create, delete or alter an internal topic, except for its replicas.
func (b *Backend) checkInternalTopicChange(req *wire.Request) error {
	if req.CreateTopic == nil && req.DeleteTopic == nil && req.AlterTopic == nil {
		return nil
	}
	for name, about := range internalTopics {
		var refused bool
		switch t := b.cfg.InternalTopic(name); {
		case req.CreateTopic != nil:
			refused = req.CreateTopic.Name == name && (req.CreateTopic.Config.Compacted || b.reservesName(name))
		case req.DeleteTopic != nil:
			refused = t != nil && (req.DeleteTopic.ID == t.ID || req.DeleteTopic.Name == name)
		default:
			r := req.AlterTopic
			refused = r.Name == name && t != nil && *r != wire.AlterTopic{Name: r.Name, Replicas: r.Replicas}
		}
		if refused {
			return protocol.Errorf(protocol.CodeForbidden,
				"the brokers keep %s in the topic %s; only its number of replicas can be changed", about.holds, name)
		}
	}
	return b.checkSystemTopicChange(req.AlterTopic)
}

// checkSystemTopicChange refuses to turn compaction on for a topic whose records the brokers write without keys.
func (b *Backend) checkSystemTopicChange(r *wire.AlterTopic) error {
	if r == nil || !slices.Contains([]string{b.cfg.AuditTopic, b.cfg.AlarmsTopic}, r.Name) {
		return nil
	}
	if t := b.cfg.Meta.Metadata().Topic(r.Name); t != nil && !t.Config.Compacted {
		if next, _ := topicrules.Alter(t.Config, r); next.Compacted {
			return topicrules.CannotCompact(r.Name, "the brokers write audit events or alarms to it")
		}
	}
	return nil
}

// reservesName reports whether no ordinary topic may be created with the name of an internal one. A cluster without a
// Kafka listener allows that, as earlier releases did, and one that has such a topic answers as for any other.
func (b *Backend) reservesName(name string) bool {
	if t := b.cfg.Meta.Metadata().Topic(name); t != nil {
		return access.IsInternalTopic(t)
	}
	return b.servesKafka()
}

// servesKafka reports whether any broker of the cluster has a Kafka listener.
func (b *Backend) servesKafka() bool {
	return slices.ContainsFunc(b.cfg.Meta.Metadata().Brokers, func(broker wire.BrokerInfo) bool {
		return broker.Kafka != "" || broker.Listeners.Serves(wire.ListenerKafka)
	})
}

// wantedInternalReplicas counts brokers that are down, but not those that may not receive replicas.
func (b *Backend) wantedInternalReplicas() (n uint32) {
	for _, broker := range b.cfg.Meta.Metadata().Brokers {
		if broker.State != protocol.BrokerDrained && broker.State != protocol.BrokerLeaving {
			n++
		}
	}
	return min(n, internalReplicas)
}

// ensureTopic returns a topic, which it creates unless another client or broker has done so. The error has
// CodeUnavailable if the topic may still be created later.
func (b *Backend) ensureTopic(ctx context.Context, name string, partitions uint32, config wire.TopicConfig) (*wire.TopicInfo, error) {
	find := func() *wire.TopicInfo { return b.cfg.Meta.Metadata().Topic(name) }
	if t := find(); t != nil {
		return t, nil
	}
	ctx, cancel := context.WithTimeout(ctx, internalStartTimeout)
	defer cancel()
	var err error
	select {
	case b.creating <- struct{}{}: // thousands of clients may need the topic at once
		defer func() { <-b.creating }()
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err == nil && find() == nil {
		err = b.cfg.Meta.Sync(ctx)
	}
	if err == nil && find() == nil {
		err = b.createOnActiveBrokers(ctx, wire.CreateTopic{Name: name, Partitions: partitions, Config: config})
	}
	if errors.Is(err, protocol.ErrTopicExists) {
		err = b.cfg.Meta.Sync(ctx)
	}
	if t := find(); t != nil {
		return t, nil
	}
	code, why := protocol.CodeUnavailable, "it was deleted again"
	if err != nil {
		e := AsError(err)
		why = e.Message
		if e.Code == protocol.CodeLimitExceeded || e.Code == protocol.CodeInvalidName {
			code = e.Code
		}
	}
	return nil, protocol.Errorf(code, "the topic %s cannot be created: %s", name, why)
}

// fitQuota returns settings with the largest size limit up to most with which a partition takes at most room bytes of a
// stored quota, but at least minChargedTopicBytes.
func (b *Backend) fitQuota(config wire.TopicConfig, most uint64, room float64) wire.TopicConfig {
	for size := min(most, uint64(max(0, room))); ; size -= size / 8 {
		config.RetentionBytes = max(size, minChargedTopicBytes)
		config.SegmentBytes = min(max(size/8, topicrules.MinSegmentBytes), 64<<20)
		if size <= minChargedTopicBytes || b.cfg.Footprint(config) <= room {
			return config
		}
	}
}

// createOnActiveBrokers chooses a topic's number of replicas, and chooses again if a broker was drained meanwhile.
func (b *Backend) createOnActiveBrokers(ctx context.Context, r wire.CreateTopic) error {
	for {
		r.Replicas = b.wantedInternalReplicas()
		err := b.cfg.Meta.CreateManagedTopic(ctx, r)
		if err == nil || AsError(err).Code != protocol.CodeTooManyReplicas || b.wantedInternalReplicas() >= r.Replicas {
			return err
		}
	}
}

// ensureInternalTopic is ensureTopic for an internal topic.
func (b *Backend) ensureInternalTopic(ctx context.Context, name string) (*wire.TopicInfo, error) {
	about := internalTopics[name]
	millis := uint64(about.tombstones.Milliseconds())
	t, err := b.ensureTopic(ctx, name, about.partitions, wire.TopicConfig{Compacted: true, TombstoneMillis: millis})
	if err == nil && !access.IsInternalTopic(t) {
		return nil, protocol.Errorf(protocol.CodeTopicExists,
			"%s need the name %s, but an ordinary topic has it: export that topic if you need it, and delete it", about.holds, name)
	}
	return t, err
}

// findCoordinator returns the leader of a partition of an internal topic. It creates the topic if there is none yet,
// and waits briefly for an election.
func (b *Backend) findCoordinator(ctx context.Context, topic string, partition protocol.Partition) (wire.BrokerInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, internalStartTimeout)
	defer cancel()
	t, err := b.ensureInternalTopic(ctx, topic)
	if err != nil {
		return wire.BrokerInfo{}, err
	}
	tp := protocol.TopicPartition{Topic: t.ID, Partition: partition}
	hold := MaxLeaderHold
	if leader, _ := b.cfg.Leaders.Leader(tp); leader == 0 { // the topic is new
		hold = internalStartTimeout
	}
	b.awaitLeaders(ctx, hold, tp)
	leader, _ := b.cfg.Leaders.Leader(tp)
	for _, broker := range b.MetadataView().Current().Brokers {
		if broker.ID == leader && broker.Alive {
			return broker, nil
		}
	}
	return wire.BrokerInfo{}, protocol.Errorf(protocol.CodeUnavailable, "partition %d of %s has no leader now", partition, topic)
}
