package definitions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const kindTopic, kindBucket = "topic", "bucket"

// declaredTopic is a topic or a bucket.
type declaredTopic struct {
	Topic
	kind   string
	strict *bool
}

func (f *File) declaredTopics() (all []declaredTopic) {
	for _, t := range f.Topics {
		all = append(all, declaredTopic{t, kindTopic, nil})
	}
	for _, b := range f.Buckets {
		all = append(all, declaredTopic{Topic{Layout: b.Layout, Retention: b.TTL, RetentionBytes: b.MaxBytes, Common: b.Common}, kindBucket, b.StrictPartitioning})
	}
	return all
}

func (t *declaredTopic) kafkaEdits() string {
	return strings.Join(xslices.Map(slices.Sorted(maps.Keys(t.KafkaSettings)), func(key string) string {
		return strings.Join(strings.Fields(key+"="+t.KafkaSettings[key]), "") // as in "compact, delete"
	}), " ")
}

// applyTo returns what the brokers will make of a topic, or why they will refuse it.
func (t *declaredTopic) applyTo(old topicState) (topicState, error) {
	r := &wire.AlterTopic{
		Name: t.Name, Partitions: t.Partitions, Replicas: t.Replicas, RetentionMillis: (*uint64)(t.Retention),
		RetentionBytes: (*uint64)(t.RetentionBytes), SegmentBytes: (*uint64)(t.SegmentBytes), SegmentMillis: (*uint64)(t.SegmentAge),
		CompactionLagMillis: (*uint64)(t.CompactionLag), TombstoneMillis: (*uint64)(t.TombstoneRetention),
		LogAppendTime: t.LogAppendTime, MaxKafkaBatchBytes: (*uint64)(t.MaxKafkaBatchBytes), QueueRetention: t.QueueRetention,
		LogCompaction: t.LogCompaction, StrictPartitioning: t.strict, KafkaSettings: t.kafkaEdits(),
	}
	config, refusal := topicrules.Alter(old.TopicConfig, r)
	if refusal = cmp.Or(topicrules.CheckAlter(r), refusal); refusal != nil {
		return old, errors.New(refusal.Message)
	}
	r.KafkaSettings = ""
	again, _ := topicrules.Alter(config, r) // Kafka's keys are applied last, and would silently win.
	if again.KafkaSettings = config.KafkaSettings; again != config {
		return old, errors.New("kafka_settings contradicts another of its settings")
	}
	replicas := valueOr(t.Replicas, old.replicas)
	config.DefaultReplicas = old.DefaultReplicas && replicas == old.replicas
	return topicState{config, valueOr(t.Partitions, old.partitions), replicas}, nil
}

// change returns the request that applyTo has predicted.
func (t *declaredTopic) change(old, next topicState) client.TopicChange {
	s := next.spec()
	return client.TopicChange{
		Partitions: when(next.partitions != old.partitions, s.Partitions), Replicas: when(next.replicas != old.replicas, s.Replicas),
		Retention: when(t.Retention != nil, s.Retention), RetentionBytes: (*uint64)(t.RetentionBytes),
		SegmentBytes: (*uint64)(t.SegmentBytes), SegmentAge: when(t.SegmentAge != nil, s.SegmentAge),
		CompactionLag: when(t.CompactionLag != nil, s.CompactionLag), TombstoneRetention: when(t.TombstoneRetention != nil, s.TombstoneRetention),
		LogAppendTime: t.LogAppendTime, MaxKafkaBatchBytes: (*uint64)(t.MaxKafkaBatchBytes), QueueRetention: t.QueueRetention,
		LogCompaction: t.LogCompaction, KafkaSettings: t.kafkaEdits(),
		StrictPartitioning: when(next.StrictPartitioning != old.StrictPartitioning, s.StrictPartitioning),
	}
}

func when[T any](set bool, v T) *T {
	if !set {
		return nil
	}
	return &v
}

func (p *planner) planTopic(ctx context.Context, c *Change, t declaredTopic) error {
	old, exists := p.topics[t.Name]
	partitioner, known := map[string]protocol.Partitioner{
		"": old.Partitioner, "fnv1a": protocol.PartitionerFNV1a, "murmur2": protocol.PartitionerMurmur2,
	}[t.Partitioner]
	switch {
	case !p.isFirst(kindTopic, t.Name):
		return errTwice
	case !known:
		return errors.New("the partitioners are fnv1a and murmur2")
	case protocol.InternalTopic(t.Name, !exists || old.Compacted):
		return errors.New("the brokers reserve this name")
	case !exists:
		return p.planNewTopic(ctx, c, t, partitioner)
	case old.kind() != t.kind:
		return fmt.Errorf("it exists as a %s, and cannot become a %s", old.kind(), t.kind)
	case partitioner != old.Partitioner:
		return fmt.Errorf("its partitioner is %v, and cannot be changed", old.Partitioner)
	}
	next, err := t.applyTo(old)
	if err != nil || next == old {
		return err
	}
	if refusal := topicrules.CheckResize(t.Name, old.TopicConfig, int(old.partitions), int(next.partitions)); refusal != nil {
		return errors.New(refusal.Message)
	}
	if next.partitions > old.partitions {
		if err := p.checkGrowable(ctx, t.Name); err != nil {
			return err
		}
	}
	if next.Compacted && !old.Compacted {
		cursors, err := p.cursors(ctx, t.Name)
		if err != nil || slices.ContainsFunc(slices.Collect(maps.Values(cursors)), isShared) {
			return cmp.Or(err, errors.New("it cannot be compacted, because it has shared subscriptions"))
		}
	}
	if c.compare(old.definition(), next.definition()); next.partitions > old.partitions {
		c.note("keys move to other partitions, so their newer records may overtake older ones")
	}
	if t.kind == kindBucket && next.RetentionMillis != old.RetentionMillis {
		p.noteUnreachedKeys(ctx, c, t.Name)
	}
	c.DataLoss = dataLoss(old, next)
	c.apply = func(ctx context.Context) error {
		_, err := p.admin.AlterTopic(ctx, t.Name, t.change(old, next))
		return err
	}
	return p.admitTopic(ctx, t.Name, old, next)
}

// checkGrowable looks at the queues as they are now, because topics are changed before subscriptions.
func (p *planner) checkGrowable(ctx context.Context, topic string) error {
	cursors, err := p.cursors(ctx, topic)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(cursors)) {
		ordered := slices.ContainsFunc(cursors[name], func(s client.SubscriptionState) bool { return s.Policy != nil && s.Policy.Ordered })
		if refusal := topicrules.CheckGrowthWith(topic, name, &wire.Policy{Ordered: ordered}); refusal != nil {
			return errors.New(refusal.Message)
		}
	}
	return nil
}

// noteUnreachedKeys says how many keys keep their expiry although their bucket's time to live changes.
func (p *planner) noteUnreachedKeys(ctx context.Context, c *Change, bucket string) {
	d, err := p.admin.DescribeTopic(ctx, bucket)
	if err != nil { // an unavailable partition must not prevent the change
		c.note("the new time to live does not reach the existing keys")
		return
	}
	var keys uint64
	for _, partition := range d.Partitions {
		keys += partition.Keys
	}
	if keys > 0 {
		c.note("the new time to live does not reach the existing keys (%d)", keys)
	}
}

func (p *planner) planNewTopic(ctx context.Context, c *Change, t declaredTopic, partitioner protocol.Partitioner) error {
	config := wire.TopicConfig{Partitioner: partitioner, Compacted: t.kind == kindBucket, StrictPartitioning: t.kind == kindBucket}
	config.DefaultPartitioner = t.Partitioner == ""
	next, err := t.applyTo(topicState{config, 1, uint32(client.DefaultReplicas(p.client.Brokers()))})
	if err != nil {
		p.planned[t.Name] = next // Its subscriptions can still be checked.
		return err
	}
	c.Action = Create
	c.compare(nil, next.definition())
	c.apply = func(ctx context.Context) error {
		spec := next.spec()
		spec.Replicas = int(valueOr(t.Replicas, 0))
		spec.StrictPartitioning, spec.NoStrictPartitioning = valueOr(t.strict, false), !valueOr(t.strict, true)
		_, err := p.admin.CreateTopic(ctx, t.Name, spec)
		return err
	}
	return p.admitTopic(ctx, t.Name, topicState{}, next)
}

// admitTopic records a planned topic, and checks that the cluster has enough brokers and the client the right.
func (p *planner) admitTopic(ctx context.Context, name string, old, next topicState) error {
	p.planned[name] = next
	active := xslices.Count(p.client.Brokers(), func(b client.Broker) bool { return b.State == protocol.BrokerActive })
	if int(next.replicas) > active && (next.replicas != old.replicas || next.partitions != old.partitions) {
		return fmt.Errorf("%d replicas need as many active brokers, but the cluster has %d", next.replicas, active)
	}
	may, err := p.admin.Permissions(ctx, name, "")
	if err != nil || !may.Manage {
		return cmp.Or(err, fmt.Errorf("%s may not manage it", p.self.Identity))
	}
	return p.checkQuota(ctx, old, next)
}

// checkQuota checks the client's own quota. It cannot add up stored bytes, which depend on the brokers' configuration.
func (p *planner) checkQuota(ctx context.Context, old, next topicState) error {
	quota, added := p.identities[p.self.Identity].Quota, uint64(next.partitions-old.partitions)
	if quota.StoredBytes > 0 && next.RetentionBytes == 0 && (added > 0 || old.RetentionBytes > 0) {
		return fmt.Errorf("it needs a size limit, because %s has a quota of stored bytes", p.self.Identity)
	}
	if p.newPartitions += added; quota.Partitions == 0 || added == 0 {
		return nil
	}
	usage, err := p.admin.Usage(ctx, p.self.Identity)
	if err == nil && usage[0].Partitions+p.newPartitions > uint64(quota.Partitions) {
		return fmt.Errorf("%s would exceed its quota of %d partitions", p.self.Identity, quota.Partitions)
	}
	return err
}

// dataLoss returns why new settings may remove records that the old ones keep.
func dataLoss(old, next topicState) string {
	lower := func(from, to uint64) bool { return to != 0 && (from == 0 || to < from) }
	switch {
	case next.Compacted && !old.Compacted:
		return "compaction removes all but the latest record of each key"
	case next.QueueRetention && !old.QueueRetention:
		return "queue retention removes the records that subscriptions have finished"
	case lower(old.RetentionMillis, next.RetentionMillis):
		return "records expire sooner"
	case lower(old.evictionBytes(), next.evictionBytes()):
		return "the oldest records are removed at a lower size"
	case next.LogCompaction && (next.CompactionLagMillis < old.CompactionLagMillis || next.TombstoneMillis < old.TombstoneMillis):
		return "superseded records or tombstones are removed sooner"
	}
	return ""
}

// topicState is a topic in the form that package topicrules takes.
type topicState struct {
	wire.TopicConfig
	partitions, replicas uint32
}

func stateOf(t *client.Topic) topicState {
	c := &t.Config
	return topicState{wire.TopicConfig{
		RetentionMillis: uint64(durationOf(c.Retention)), RetentionBytes: c.RetentionBytes, QueueRetention: c.QueueRetention,
		SegmentBytes: c.SegmentBytes, SegmentMillis: uint64(durationOf(c.SegmentAge)), Compacted: c.Compacted, LogCompaction: c.LogCompaction,
		CompactionLagMillis: uint64(durationOf(c.CompactionLag)), TombstoneMillis: uint64(durationOf(c.TombstoneRetention)),
		Partitioner: c.Partitioner, StrictPartitioning: c.StrictPartitioning, LogAppendTime: c.LogAppendTime,
		MaxKafkaBatchBytes: c.MaxKafkaBatchBytes, KafkaSettings: c.KafkaSettings, DefaultPartitioner: c.DefaultPartitioner,
		DefaultReplicas: t.DefaultReplicas,
	}, uint32(len(t.Partitions)), uint32(t.Replicas)}
}

func (s topicState) spec() client.TopicSpec {
	return client.TopicSpec{Partitions: int(s.partitions), Replicas: int(s.replicas), ExplicitPartitioner: true, TopicConfig: client.TopicConfig{
		Retention: Duration(s.RetentionMillis).duration(), RetentionBytes: s.RetentionBytes, QueueRetention: s.QueueRetention,
		SegmentBytes: s.SegmentBytes, SegmentAge: Duration(s.SegmentMillis).duration(), Compacted: s.Compacted, LogCompaction: s.LogCompaction,
		CompactionLag: Duration(s.CompactionLagMillis).duration(), TombstoneRetention: Duration(s.TombstoneMillis).duration(),
		Partitioner: s.Partitioner, StrictPartitioning: s.StrictPartitioning, LogAppendTime: s.LogAppendTime,
		MaxKafkaBatchBytes: s.MaxKafkaBatchBytes, KafkaSettings: s.KafkaSettings, DefaultPartitioner: s.DefaultPartitioner,
	}}
}

func (s topicState) kind() string {
	if kafkasettings.IsBucket(s.TopicConfig) {
		return kindBucket
	}
	return kindTopic
}

// evictionBytes returns the size at which records are removed. Buckets and queues refuse writes instead.
func (s topicState) evictionBytes() uint64 {
	if s.QueueRetention || s.kind() == kindBucket {
		return 0
	}
	return s.RetentionBytes
}

// definition returns a Topic or a Bucket, without its name and subscriptions.
func (s topicState) definition() any {
	layout := Layout{Partitions: &s.partitions, Replicas: when(!s.DefaultReplicas, s.replicas)}
	if !s.DefaultPartitioner {
		layout.Partitioner = s.Partitioner.String()
	}
	common := Common{
		SegmentBytes: unlessZero(Size(s.SegmentBytes)), SegmentAge: unlessZero(Duration(s.SegmentMillis)),
		CompactionLag: unlessZero(Duration(s.CompactionLagMillis)), TombstoneRetention: unlessZero(Duration(s.TombstoneMillis)),
		LogAppendTime: unlessZero(s.LogAppendTime), MaxKafkaBatchBytes: unlessZero(Size(s.MaxKafkaBatchBytes)), KafkaSettings: map[string]string{},
	}
	for setting := range strings.FieldsSeq(s.KafkaSettings) {
		key, value, _ := strings.Cut(setting, "=")
		common.KafkaSettings[key] = value
	}
	age, size := unlessZero(Duration(s.RetentionMillis)), unlessZero(Size(s.RetentionBytes))
	if s.kind() == kindBucket {
		return Bucket{layout, age, size, &s.StrictPartitioning, common}
	}
	return Topic{layout, age, size, unlessZero(s.QueueRetention), unlessZero(s.LogCompaction), common}
}
