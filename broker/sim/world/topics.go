package world

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/broker/sim/plan"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// topic is a topic of the plan. The world's mutex guards its IDs, its settings and placed.
type topic struct {
	*model.Topic
	created  plan.Step
	policy   client.JobPolicy
	id       protocol.TopicID
	formerID protocol.TopicID // before its last re-creation
	placed   bool             // an operator may have chosen its replicas since
}

// notePlaced ends the promise that a topic reaches three replicas by default.
func (w *world) notePlaced(name string) {
	if t := w.topic(name); t != nil {
		w.update(func() { t.placed = true })
	}
}

// hasDefaultReplicas reports whether nobody has chosen the replication factor of one of the plan's topics.
func (w *world) hasDefaultReplicas(name string, id protocol.TopicID) bool {
	t := w.topic(name)
	return t != nil && locked(w, func() bool { return t.id == id && !t.placed && !t.created.Has("replicas") })
}

// output returns the name of the topic for receipts and results.
func (t *topic) output() string { return t.Tenant + ".out" }

func deadLetters(tenant string) string { return tenant + ".dead" }

func tenantOf(topic string) string {
	tenant, _, _ := strings.Cut(topic, ".")
	return tenant
}

func (w *world) topic(name string) *topic { return locked(w, func() *topic { return w.topics[name] }) }

func (w *world) settings(t *topic) model.Settings {
	return locked(w, func() model.Settings { return t.Settings[len(t.Settings)-1] })
}

// createOutputs creates the topics for results, receipts and dead letters that the plan needs.
func (w *world) createOutputs(ctx context.Context) (err error) {
	for _, s := range w.plan {
		tenant := tenantOf(s.Text("topic"))
		if s.Has("dead-letters") {
			w.outputs = append(w.outputs, deadLetters(tenant))
		}
		if s.Text("job") == "forward" {
			w.outputs = append(w.outputs, route(tenant))
		}
		if s.Has("receipt") || slices.Contains([]string{
			"work", "lease", "http-lease", "count", "window", "regroup", "tally", "sift", "misfits", "kafka-copy", "kafka-work", "kafka-move-work",
		}, s.Verb) {
			w.outputs = append(w.outputs, tenant+".out")
		}
	}
	slices.Sort(w.outputs)
	w.outputs = slices.Compact(w.outputs)
	for _, name := range w.outputs {
		err = errors.Join(err, errorOf(w.operator.Admin().CreateTopic(ctx, name, client.TopicSpec{})))
	}
	return errors.Join(err, w.createProcessorTopics(ctx))
}

// administer calls f as the operator, who waits until faults have ended.
func (c *call) administer(f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(c.ctx, operatorPatience)
	defer cancel()
	return c.repeat(func() error { return f(ctx) })
}

func (c *call) create() error {
	name, kind := c.Text("topic"), c.Text("kind")
	t := &topic{created: c.Step, Topic: &model.Topic{
		Name: name, Tenant: tenantOf(name), Compacted: kind == "bucket" || kind == "table", Table: kind == "table",
		Policy: model.Policy{
			Ordered: c.Has("ordered"), MaxAttempts: c.Int("attempts"),
			DeadLetters: c.Has("dead-letters"), Drops: c.Has("drop") && !c.Has("dead-letters"),
		},
	}}
	t.policy = client.JobPolicy{
		Ordered: t.Ordered, MaxAttempts: t.MaxAttempts, Lease: c.Duration("lease"), MinDelay: 100 * time.Millisecond, MaxDelay: time.Second,
	}
	if t.DeadLetters {
		t.policy.DeadLetterTopic = deadLetters(t.Tenant)
	} else if t.Drops {
		t.policy.DeadLetterTopic = client.DropDeadLetters
	}
	t.ByTimestamp = t.created.Has("murmur2") && !t.Compacted || t.Table
	t.AppendTime = t.created.Has("append-time")
	s := c.initialSettings(t)
	if err := c.createTopic(t, s); err != nil {
		return err
	}
	time.Sleep(10 * time.Millisecond) // All brokers learn of it.
	c.update(func() {
		s.To = c.now()
		t.Settings, c.topics[name], c.history.Topics = []model.Settings{s}, t, append(c.history.Topics, t.Topic)
	})
	return nil
}

func (w *world) initialSettings(t *topic) model.Settings {
	s := t.created
	lag := s.Duration("lag")
	if !t.Table {
		lag = cmp.Or(lag, time.Minute)
	}
	return model.Settings{
		Span: w.open(), Partitions: s.Int("partitions"), Retention: s.Duration("retention"), Limit: s.Int("limit"),
		Segment: cmp.Or(s.Int("segment"), int(w.brokerConfig(w.sites[0], 1).Topics.SegmentBytes)), Lag: lag,
		Queue: s.Text("kind") == "queue", SegmentAge: s.Duration("segment-age"), KafkaBatch: s.Int("kafka-batch"),
	}
}

// place returns the partition in which a key belongs. It does not ask the brokers, so a wrong default splits keys.
func (t *topic) place(key []byte, partitions int) int {
	if t.created.Has("fnv1a") && !t.created.Has("murmur2") {
		return client.HashPartition(key, partitions)
	}
	return client.Murmur2Partition(key, partitions)
}

func (c *call) createTopic(t *topic, s model.Settings) error {
	replicas := min(t.created.Int("replicas"), len(c.endpoints(clientPort)))
	spec := client.TopicSpec{Partitions: s.Partitions, Replicas: replicas, TopicConfig: client.TopicConfig{
		Retention: s.Retention, RetentionBytes: uint64(s.Limit), SegmentBytes: uint64(t.created.Int("segment")), Compacted: t.Compacted,
		CompactionLag: t.created.Duration("lag"), TombstoneRetention: t.created.Duration("tombstones"),
		LogAppendTime: t.created.Has("append-time"), QueueRetention: s.Queue, MaxKafkaBatchBytes: uint64(t.created.Int("kafka-batch")),
		LogCompaction: t.Table, SegmentAge: s.SegmentAge, StrictPartitioning: t.created.Has("strict"),
	}}
	spec.ExplicitPartitioner = t.created.Has("fnv1a")
	spec.NoStrictPartitioning, spec.StrictPartitioning = !spec.StrictPartitioning, false // a bucket is strict by default
	if t.created.Has("codec") {
		spec.KafkaSettings = "compression.type=" + t.created.Text("codec")
	}
	if t.created.Has("murmur2") || t.Table {
		spec.Partitioner = protocol.PartitionerMurmur2
	}
	return c.administer(func(ctx context.Context) (err error) {
		created, began := &client.Topic{}, c.now()
		if t.Table && !t.created.Has("native") {
			c.update(func() { c.record.Via = model.Kafka })
			err = c.createTable(t, s, replicas)
		} else {
			created, err = c.operator.Admin().CreateTopic(ctx, t.Name, spec)
		}
		if err != nil {
			return err
		}
		time.Sleep(10 * time.Millisecond)
		described, err := c.operator.Admin().DescribeTopic(ctx, t.Name)
		switch {
		case err != nil:
			return err
		case described.ID < created.ID && !c.inDoubtSince(began):
			return fmt.Errorf("%w: the operator has created topic %d, but is told of topic %d", errWrong, created.ID, described.ID)
		}
		c.update(func() { t.formerID, t.id = t.id, described.ID })
		return nil
	})
}

// refusals are the errors after which a change of a topic has certainly not happened.
var refusals = []error{
	code(protocol.CodeInvalidConfig), code(protocol.CodeTooManyReplicas), client.ErrLimitExceeded, client.ErrTopicNotFound,
	kerr.InvalidConfig, kerr.PolicyViolation, kerr.InvalidPartitions,
}

// configure records a change of the topic's settings, which request makes.
func (c *call) configure(change func(*model.Settings), request func() error) error {
	t, s := c.topic, c.settings(c.topic)
	if s.To == model.Never || locked(c.world, func() bool { return c.history.InDoubt(s.Span) }) { // The last change may or may not have happened.
		return errNothingToDo
	}
	s.Span = c.open()
	change(&s)
	c.update(func() { t.Settings = append(t.Settings, s) })
	err := request()
	c.update(func() {
		if last := len(t.Settings) - 1; err == nil {
			t.Settings[last].To = c.now()
		} else if isAny(err, refusals...) && c.history.Calm(model.Span{From: s.From, To: c.now()}) {
			t.Settings = t.Settings[:last]
		}
	})
	return err
}

func (c *call) alterTopic(change client.TopicChange) error {
	return c.administer(func(ctx context.Context) error {
		return errorOf(c.operator.Admin().AlterTopic(ctx, c.topic.Name, change))
	})
}

func (c *call) grow() error {
	return c.exclusively(c.topic.Name, func() error {
		partitions := c.settings(c.topic).Partitions + 1
		e := c.begin(model.Event{Kind: model.Grown, Target: c.topic.Name, Value: int64(partitions - 1)})
		// Clients learn of the partition a little later.
		defer c.end(e, time.Second)
		err := c.configure(func(s *model.Settings) { s.Partitions = partitions }, func() error {
			if !c.Has("kafka") || !c.config.Has("kafka") {
				return c.alterTopic(client.TopicChange{Partitions: &partitions})
			}
			return c.withKafkaAdmin(func(ctx context.Context, admin *kadm.Client) error {
				return c.repeat(func() error {
					answers, err := admin.UpdatePartitions(ctx, partitions, c.topic.Name)
					return cmp.Or(err, answers.Error())
				})
			})
		})
		keepsKeys := c.topic.Ordered || locked(c.world, func() bool { return c.history.MayHaveParkedKeys(c.topic.Name, e.From) })
		if !keepsKeys || !isAny(err, code(protocol.CodeInvalidConfig), kerr.InvalidPartitions, kerr.InvalidConfig) {
			return unless(err, code(protocol.CodeTooManyReplicas))
		}
		if c.settings(c.topic).Partitions < partitions {
			c.retract(e)
		}
		return nil
	})
}

func (c *call) alter() error {
	return c.exclusively(c.topic.Name, func() error {
		var change client.TopicChange
		return unless(c.configure(func(s *model.Settings) { change = c.topicChange(s) }, func() error { return c.alterTopic(change) }),
			code(protocol.CodeTooManyReplicas))
	})
}

// topicChange applies those arguments of a step that suit its topic.
func (c *call) topicChange(s *model.Settings) (change client.TopicChange) {
	compacted := c.topic.Compacted
	if c.Has("queue") && !compacted {
		if s.Queue = c.Text("queue") == "on"; s.Queue {
			s.Retention = 0
		}
		change.QueueRetention = new(s.Queue)
	}
	if c.Has("retention") && !s.Queue {
		s.Retention, change.Retention = c.Duration("retention"), new(c.Duration("retention"))
	}
	if c.Has("limit") && !c.topic.Table {
		s.Limit, change.RetentionBytes = c.Int("limit"), new(uint64(c.Int("limit")))
	}
	if c.Has("segment") {
		s.Segment, change.SegmentBytes = c.Int("segment"), new(uint64(c.Int("segment")))
	}
	if c.Has("segment-age") && (!compacted || c.topic.Table) {
		s.SegmentAge, change.SegmentAge = c.Duration("segment-age"), new(c.Duration("segment-age"))
	}
	if c.Has("strict") && compacted && !c.topic.Table && !c.topic.created.Has("strict") { // misplace relies on the others
		change.StrictPartitioning = new(c.Text("strict") == "on")
	}
	if c.Has("lag") && compacted {
		s.Lag, change.CompactionLag = c.Duration("lag"), new(c.Duration("lag"))
	}
	if c.Has("tombstones") && compacted {
		change.TombstoneRetention = new(c.Duration("tombstones"))
	}
	if c.Has("replicas") {
		c.end(c.begin(model.Event{Kind: model.Rebalanced}), 0)
		c.notePlaced(c.topic.Name)
		change.Replicas = new(min(c.Int("replicas"), len(c.liveNodes())))
	}
	if c.Has("kafka-batch") {
		s.KafkaBatch, change.MaxKafkaBatchBytes = c.Int("kafka-batch"), new(uint64(c.Int("kafka-batch")))
	}
	change.LogAppendTime = new(c.Has("append-time"))
	c.update(func() { c.topic.AppendTime = c.topic.AppendTime || *change.LogAppendTime })
	return change
}

// recreate deletes a topic, and creates it as it was at first. If that fails, the model no longer knows the topic.
func (c *call) recreate() error {
	t := c.topic
	return c.exclusively(t.Name, func() error {
		e, s := c.begin(model.Event{Kind: model.Recreated, Target: t.Name}), c.initialSettings(t)
		c.update(func() { t.Settings = append(t.Settings, s) })
		err := c.administer(func(ctx context.Context) error {
			if !t.Table || !c.calmSince(e.From) || c.config.Has("sites") { // Kafka cannot overrule the archive.
				return c.deleteTopic(ctx, c.operator.Admin(), t.Name)
			}
			return c.withKafkaAdmin(func(ctx context.Context, admin *kadm.Client) error { return errorOf(admin.DeleteTopic(ctx, t.Name)) })
		})
		if err == nil {
			err = c.createTopic(t, s)
		}
		if isAny(err, client.ErrTopicExists, kerr.TopicAlreadyExists) && c.record.Via == model.Native && !c.devicePublishedSince(e.From) &&
			!c.inDoubtSince(e.From) {
			return fmt.Errorf("%w: the topic that the operator has deleted exists again", errWrong)
		} else if err != nil {
			return err
		}
		c.end(e, 0)
		c.update(func() { t.Settings[len(t.Settings)-1].To = c.now() })
		return nil
	})
}
