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

// DefaultReplicas returns how many replicas a topic begins with when its [TopicSpec] does not set them. It is three,
// the minimum for a partition to survive the loss of a broker, or the number of active brokers if that is lower.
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
	Replicas   int // default 3; with fewer brokers, the topic gets the missing replicas once there are three
	TopicConfig
	// ExplicitPartitioner takes a zero Partitioner for [protocol.PartitionerFNV1a] instead of the default. A topic
	// needs it if its keys must be in the same partitions as those of a topic with that partitioner.
	ExplicitPartitioner bool
	// NoStrictPartitioning lets native producers choose the partitions of a Compacted topic, which suits a topic that
	// is read only as a log. Without it, such a topic gets [TopicConfig.StrictPartitioning].
	NoStrictPartitioning bool
}

// TopicConfig holds the settings of a topic. All but Partitioner can be changed later, and Compacted only together
// with LogCompaction. Zero means no limit, or the broker's default.
type TopicConfig struct {
	// Retention removes records older than this. In a compacted topic it is the time to live of keys that set none, and
	// a change applies only to later writes.
	Retention time.Duration
	// RetentionBytes limits the size of each partition. An ordinary topic removes its oldest records to stay within it.
	// A compacted topic never drops a value to make room: it refuses writes that would make it grow with
	// [ErrLimitExceeded], and counts only the latest record of each key. See also QueueRetention.
	RetentionBytes uint64
	SegmentBytes   uint64

	// Compacted keeps the latest record of each key, and removes those that it has superseded. Every record needs a
	// key, and a nil value deletes the key. The topic cannot get shared subscriptions, nor, without LogCompaction, more
	// partitions.
	Compacted bool
	// CompactionLag is how long a compacted topic keeps superseded records, so that a reader that lags by less sees
	// every change. The default is one minute. They are removed sooner if a partition's recent records exceed 1 GiB or,
	// if that is less, its RetentionBytes.
	CompactionLag time.Duration
	// TombstoneRetention is how long a compacted topic remembers that a key was deleted. A reader that lags by more may
	// miss the deletion. The default is 24 hours. The oldest deletions are forgotten sooner if a partition's tombstones
	// alone exceed RetentionBytes.
	TombstoneRetention time.Duration

	// Partitioner is the hash function by which producers and buckets map a key to a partition: [HashPartition], or
	// [Murmur2Partition], which Kafka's Java client uses. In a [TopicSpec], zero asks for the default, which is the
	// latter once the cluster is finalised. Like Compacted, the settings from here on need a finalised cluster.
	Partitioner protocol.Partitioner
	// DefaultPartitioner says that the topic has murmur2 by default. If its creator asked for murmur2 instead, as
	// Kafka's clients do, retention also waits for the timestamps of records.
	DefaultPartitioner bool
	// LogAppendTime makes the broker replace the timestamp of each published record with the time of its arrival.
	LogAppendTime bool
	// MaxKafkaBatchBytes limits a batch from a Kafka producer, as Kafka's max.message.bytes does.
	MaxKafkaBatchBytes uint64

	// QueueRetention keeps each record, whatever its age, until one subscription has finished it and no other needs it.
	// Passing a record does not finish it. A partition that has reached RetentionBytes refuses publishes with
	// [ErrLimitExceeded] until its subscriptions catch up. The topic cannot have a Retention or be compacted, and the
	// setting needs a finalised cluster.
	QueueRetention bool

	// LogCompaction makes a Compacted topic follow Kafka's rules instead of those of a bucket. Retention and
	// RetentionBytes then remove the oldest records, as in an ordinary topic, and only records in closed segments
	// supersede others. CompactionLag has no default. This and the next two settings need a finalised cluster.
	LogCompaction bool
	// SegmentAge closes a segment that is not full, as Kafka's segment.ms does.
	SegmentAge time.Duration
	// KafkaSettings holds the keys of Kafka's topic configuration that clients have set, as name=value, separated by
	// spaces. The brokers drop a key that contradicts another field. [TopicChange] sets keys together with their
	// fields.
	KafkaSettings string

	// StrictPartitioning makes a Compacted topic without LogCompaction refuse a key in any partition but the one that
	// its Partitioner selects, which is where a [Bucket] looks for it. It needs a finalised cluster, and is the default
	// there.
	StrictPartitioning bool
}

func (c *TopicConfig) toWire() (w wire.TopicConfig, err error) {
	w = wire.TopicConfig{
		RetentionBytes: c.RetentionBytes, SegmentBytes: c.SegmentBytes, Compacted: c.Compacted,
		Partitioner: c.Partitioner, LogAppendTime: c.LogAppendTime, MaxKafkaBatchBytes: c.MaxKafkaBatchBytes,
		QueueRetention: c.QueueRetention, LogCompaction: c.LogCompaction, KafkaSettings: c.KafkaSettings,
		StrictPartitioning: c.StrictPartitioning, DefaultPartitioner: c.DefaultPartitioner,
	}
	w.SegmentMillis = *settingMillis("segment age", &c.SegmentAge, &err)
	w.RetentionMillis = *settingMillis("retention", &c.Retention, &err)
	w.CompactionLagMillis = *settingMillis("compaction lag", &c.CompactionLag, &err)
	w.TombstoneMillis = *settingMillis("tombstone retention", &c.TombstoneRetention, &err)
	return w, err
}

// settingMillis converts an optional duration, and sets *err if it is negative. It rounds up, because zero would turn
// the setting off.
func settingMillis(name string, d *time.Duration, err *error) *uint64 {
	if d == nil {
		return nil
	}
	if *d < 0 {
		*err = protocol.Errorf(protocol.CodeInvalidConfig, "%s %v is negative", name, *d)
	}
	return new(uint64(max(d.Milliseconds(), min(int64(*d), 1))))
}

// TopicChange describes an update to a topic. Nil fields are left unchanged.
type TopicChange struct {
	Partitions     *int // can only be increased, and only if the topic is not a bucket
	Retention      *time.Duration
	RetentionBytes *uint64
	SegmentBytes   *uint64
	// Replicas is the replication factor, which must not exceed the number of active brokers. Replicas are added or
	// removed one at a time after the call returns; see [Admin.Moves].
	Replicas *int
	// CompactionLag and TombstoneRetention apply only to compacted topics. Zero restores the default.
	CompactionLag      *time.Duration
	TombstoneRetention *time.Duration
	LogAppendTime      *bool
	MaxKafkaBatchBytes *uint64
	// QueueRetention removes the topic's Retention when it is turned on. When it is turned off, RetentionBytes removes
	// the oldest records again, whether or not they are done.
	QueueRetention *bool
	// LogCompaction turns compaction by Kafka's rules on or off. A bucket refuses it.
	LogCompaction *bool
	SegmentAge    *time.Duration
	// KafkaSettings holds edits of Kafka's topic configuration, separated by spaces: name=value sets a key, and a name
	// alone resets it. They are applied last, and change the fields that their keys stand for.
	KafkaSettings string
	// StrictPartitioning applies only to buckets. Turning it on neither checks nor moves the existing keys.
	StrictPartitioning *bool
}

// Topic is a topic's metadata.
type Topic struct {
	ID         protocol.TopicID
	Name       string
	Config     TopicConfig
	Replicas   int              // the desired replication factor
	Partitions []TopicPartition // indexed by partition
	// DefaultReplicas says that the topic gets three replicas as soon as the cluster has three brokers.
	DefaultReplicas bool
}

// TopicPartition describes the replicas and leader of one partition.
type TopicPartition struct {
	Partition protocol.Partition
	Leader    protocol.BrokerID // 0 if unknown
	Epoch     protocol.Epoch
	Replicas  []protocol.BrokerID
}

// TopicDescription is a topic with the state of its replicas.
type TopicDescription struct {
	ID         protocol.TopicID
	Name       string
	Config     TopicConfig
	Replicas   int // the desired replication factor
	Partitions []PartitionDescription
	// DefaultReplicas is that of [Topic].
	DefaultReplicas bool
}

// PartitionDescription describes one partition. Leader is 0 unless a replica that responded confirms it. The offsets
// are the leader's or, without a leader, those of the replica that is furthest ahead.
type PartitionDescription struct {
	TopicPartition
	Start  protocol.Offset
	Next   protocol.Offset
	Bytes  uint64
	States []ReplicaState // one per replica, in the order of Replicas
	// Keys and KeyBytes are those of [ReplicaState].
	Keys     uint64
	KeyBytes uint64
	// Gaps are the offsets that recoveries and restores have skipped, including those below Start.
	Gaps protocol.Gaps `json:",omitempty"`
	// Hold is 0 unless the partition is held after a restore or an import; see [Admin.ResumeTopic].
	Hold wire.ImportPhase `json:",omitempty"`
}

// ReplicaState is the state of one replica, as reported by its broker.
type ReplicaState struct {
	Broker protocol.BrokerID
	// Err is non-nil if the broker did not respond or its replica is not ready ([ErrReplicaNotReady]). The remaining
	// fields are then zero.
	Err     error
	Leading bool
	Start   protocol.Offset
	Next    protocol.Offset
	Bytes   uint64
	Applied uint64         // Raft index
	Epoch   protocol.Epoch // latest leader epoch applied; read before the offsets
	// Keys is the number of keys that have a value in a compacted topic, and KeyBytes is the size of their latest
	// records, which [TopicConfig.RetentionBytes] limits. Start is 0 there, and Bytes includes KeyBytes.
	Keys     uint64
	KeyBytes uint64
}

// CreateTopic creates a topic and returns it. If the client has to repeat the request because a response was lost, the
// call still succeeds and creates the topic once.
func (a *Admin) CreateTopic(ctx context.Context, name string, spec TopicSpec) (*Topic, error) {
	if !protocol.ValidName(name) {
		return nil, fmt.Errorf("trunkline: create topic: %w", invalidName("topic", name))
	}
	partitions, replicas := cmp.Or(spec.Partitions, 1), cmp.Or(spec.Replicas, defaultReplicas(a.c.Brokers()))
	if min(partitions, replicas) < 0 || partitions > protocol.MaxPartitions || replicas > protocol.MaxReplicas {
		return nil, fmt.Errorf("trunkline: create topic %q: %w", name, protocol.Errorf(
			protocol.CodeInvalidConfig, "%d partitions and %d replicas: the limits are %d and %d",
			partitions, replicas, protocol.MaxPartitions, protocol.MaxReplicas))
	}
	isBucket := spec.Compacted && !spec.LogCompaction
	if isBucket && !spec.NoStrictPartitioning {
		spec.StrictPartitioning = true
	}
	config, err := spec.toWire()
	if err != nil {
		return nil, fmt.Errorf("trunkline: create topic %q: %w", name, err)
	}
	if spec.Partitioner == 0 && !spec.ExplicitPartitioner {
		config.DefaultPartitioner = true
	}
	config.DefaultReplicas = spec.Replicas == 0
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{CreateTopic: &wire.CreateTopic{
		Name: name, Partitions: uint32(partitions), Replicas: uint32(replicas), Config: config, RequestID: rand.Uint64(),
	}})
	if err == nil && resp.CreateTopic == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: create topic %q: %w", name, a.c.closedOr(err))
	}
	a.c.cluster.Created(resp.CreateTopic)
	t := a.topic(resp.CreateTopic)
	return &t, nil
}

// defaultReplicas counts drained brokers too. A cluster that cannot give a topic more replicas later thus refuses the
// topic during maintenance, instead of leaving it with too few.
func defaultReplicas(brokers []Broker) int {
	staying := 0
	for _, b := range brokers {
		if b.State != protocol.BrokerLeaving {
			staying++
		}
	}
	return min(max(staying, 1), 3)
}

// DeleteTopic deletes a topic and its data. Its producers and subscriptions fail with [ErrTopicNotFound], even if the
// name is reused. A cluster that has an archive refuses with [ErrInUse] while it cannot archive the topic's last changes.
func (a *Admin) DeleteTopic(ctx context.Context, name string) error {
	return a.deleteTopic(ctx, name, false)
}

// DeleteUnarchivedTopic is [Admin.DeleteTopic], but proceeds even if the archive then lacks the topic's last changes.
func (a *Admin) DeleteUnarchivedTopic(ctx context.Context, name string) error {
	return a.deleteTopic(ctx, name, true)
}

func (a *Admin) deleteTopic(ctx context.Context, name string, unarchived bool) error {
	// A broker that lags may know an earlier topic of this name, whose deletion would succeed without any effect.
	a.c.cluster.Hold(name)
	defer a.c.cluster.Release(name)
	if err := a.c.cluster.RefreshAll(ctx, name); err != nil {
		return fmt.Errorf("trunkline: delete topic %q: %w", name, a.c.closedOr(err))
	}
	t, err := a.c.cluster.Topic(ctx, name)
	if err != nil {
		return fmt.Errorf("trunkline: delete topic %q: %w", name, a.c.closedOr(err))
	}
	defer a.c.cluster.Release(name)
	_, unknown, err := a.c.cluster.Do(ctx, &wire.Request{
		DeleteTopic: &wire.DeleteTopic{Name: name, ID: t.ID, Unarchived: unarchived},
	})
	if err != nil && (!unknown || !errors.Is(err, ErrTopicNotFound)) {
		return fmt.Errorf("trunkline: delete topic %q: %w", name, a.c.closedOr(err))
	}
	return nil
}

// AlterTopic updates a topic and returns it. Adding partitions maps some keys to different partitions, and the order of
// a key's records is preserved only within each partition.
func (a *Admin) AlterTopic(ctx context.Context, name string, change TopicChange) (*Topic, error) {
	req := &wire.AlterTopic{
		Name: name, RetentionBytes: change.RetentionBytes, SegmentBytes: change.SegmentBytes,
		LogAppendTime: change.LogAppendTime, MaxKafkaBatchBytes: change.MaxKafkaBatchBytes, QueueRetention: change.QueueRetention,
		LogCompaction: change.LogCompaction, KafkaSettings: change.KafkaSettings, StrictPartitioning: change.StrictPartitioning,
	}
	if n := change.Partitions; n != nil {
		if *n < 1 || *n > protocol.MaxPartitions {
			return nil, fmt.Errorf("trunkline: alter topic %q: %w", name, protocol.Errorf(
				protocol.CodeInvalidConfig, "%d partitions: must be 1 to %d", *n, protocol.MaxPartitions))
		}
		req.Partitions = new(uint32(*n))
	}
	if n := change.Replicas; n != nil {
		if *n < 1 || *n > protocol.MaxReplicas {
			return nil, fmt.Errorf("trunkline: alter topic %q: %w", name, protocol.Errorf(
				protocol.CodeInvalidConfig, "%d replicas: must be 1 to %d", *n, protocol.MaxReplicas))
		}
		req.Replicas = new(uint32(*n))
	}
	var err error
	req.RetentionMillis = settingMillis("retention", change.Retention, &err)
	req.SegmentMillis = settingMillis("segment age", change.SegmentAge, &err)
	req.CompactionLagMillis = settingMillis("compaction lag", change.CompactionLag, &err)
	req.TombstoneMillis = settingMillis("tombstone retention", change.TombstoneRetention, &err)
	if err != nil {
		return nil, fmt.Errorf("trunkline: alter topic %q: %w", name, err)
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

// ListTopics lists the topics, sorted by name, including an internal one ([Topic.Internal]).
func (a *Admin) ListTopics(ctx context.Context) ([]Topic, error) {
	topics, err := a.c.cluster.Topics(ctx)
	if err != nil {
		return nil, fmt.Errorf("trunkline: list topics: %w", a.c.closedOr(err))
	}
	return a.sortedTopics(topics), nil
}

// ListCompactedTopics lists the compacted topics, which are also the buckets, sorted by name. It omits internal ones.
func (a *Admin) ListCompactedTopics(ctx context.Context) ([]Topic, error) {
	topics, err := a.ListTopics(ctx)
	return slices.DeleteFunc(topics, func(t Topic) bool { return !t.Config.Compacted || t.Internal() }), err
}

func (a *Admin) sortedTopics(topics []wire.TopicInfo) []Topic {
	list := make([]Topic, 0, len(topics))
	for i := range topics {
		list = append(list, a.topic(&topics[i]))
	}
	slices.SortFunc(list, func(x, y Topic) int { return cmp.Compare(x.Name, y.Name) })
	return list
}

// topic converts metadata, with the newest leaders.
func (a *Admin) topic(t *wire.TopicInfo) Topic {
	out := Topic{ID: t.ID, Name: t.Name, Config: TopicConfig{
		Retention:      time.Duration(t.Config.RetentionMillis) * time.Millisecond,
		RetentionBytes: t.Config.RetentionBytes, SegmentBytes: t.Config.SegmentBytes, Compacted: t.Config.Compacted,
		CompactionLag:      time.Duration(t.Config.CompactionLagMillis) * time.Millisecond,
		TombstoneRetention: time.Duration(t.Config.TombstoneMillis) * time.Millisecond,
		Partitioner:        t.Config.Partitioner, LogAppendTime: t.Config.LogAppendTime, MaxKafkaBatchBytes: t.Config.MaxKafkaBatchBytes,
		QueueRetention: t.Config.QueueRetention, LogCompaction: t.Config.LogCompaction, KafkaSettings: t.Config.KafkaSettings,
		SegmentAge: time.Duration(t.Config.SegmentMillis) * time.Millisecond, StrictPartitioning: t.Config.StrictPartitioning,
		DefaultPartitioner: t.Config.DefaultPartitioner,
	}, Replicas: int(t.Replicas), DefaultReplicas: t.Config.DefaultReplicas}
	for _, p := range t.Partitions {
		tp := protocol.TopicPartition{Topic: t.ID, Partition: p.Partition}
		l := a.c.cluster.Newer(tp, cluster.Leader{Broker: p.Leader, Epoch: p.Epoch})
		out.Partitions = append(out.Partitions, TopicPartition{
			Partition: p.Partition, Leader: l.Broker, Epoch: l.Epoch, Replicas: slices.Clone(p.Replicas),
		})
	}
	return out
}

// DescribeTopic returns a topic with the state of its replicas on every broker. The replicas of a broker that does not
// respond within two seconds are listed with an error.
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
	out := &TopicDescription{ID: t.ID, Name: t.Name, Config: t.Config, Replicas: t.Replicas, DefaultReplicas: t.DefaultReplicas}
	for _, p := range t.Partitions {
		out.Partitions = append(out.Partitions, describe(p, answers))
	}
	return out, nil
}

// observe updates the client's leaders from the brokers that report leading a partition themselves.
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
			r.Keys, r.KeyBytes = s.Keys, s.KeyBytes
		}
		// The offsets are the leader's. If it has not answered, they are those of the replica that is furthest ahead.
		standsIn := silent != nil && r.Next >= d.Next
		if err == nil && (b == p.Leader || standsIn) {
			d.Start, d.Next, d.Bytes, d.Keys, d.KeyBytes = r.Start, r.Next, r.Bytes, r.Keys, r.KeyBytes
			d.Gaps, d.Hold = s.Skipped.Gaps(), s.Hold
		}
		d.States = append(d.States, r)
	}
	return d
}

// leaderConfirmed reports whether a replica confirms the partition's leader, which the client may know only from
// outdated metadata.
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

// EnsureTopic returns the named topic, creating it if it does not exist. An existing topic is left unchanged,
// regardless of spec. If only one of the two is compacted, the call fails with [ErrTopicExists], because the topic
// would not keep the records that the caller expects it to.
func (a *Admin) EnsureTopic(ctx context.Context, name string, spec TopicSpec) (*Topic, error) {
	t, err := a.existing(ctx, name)
	if errors.Is(err, ErrTopicNotFound) {
		t, err = a.CreateTopic(ctx, name, spec)
		if errors.Is(err, ErrTopicExists) { // another client was faster
			t, err = a.existing(ctx, name)
		}
	}
	if err != nil || t.Config.Compacted == spec.Compacted {
		return t, err
	}
	kind := "not compacted"
	if t.Config.Compacted {
		kind = "compacted"
	}
	return nil, fmt.Errorf("trunkline: ensure topic %q: %w", name, protocol.Errorf(protocol.CodeTopicExists,
		"the topic exists and is %s: use another name, or delete it first", kind))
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
