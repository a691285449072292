package world

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
)

// withKafkaAdmin calls f as the operator.
func (c *call) withKafkaAdmin(f func(context.Context, *kadm.Client) error) error {
	return c.withKafka(func(kc *kgo.Client) error {
		ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
		defer cancel()
		return f(ctx, kadm.NewClient(kc))
	})
}

func millis(d time.Duration) *string { return new(fmt.Sprint(d.Milliseconds())) }

// cleanupSettings returns Kafka's settings for a topic with or without compaction.
func cleanupSettings(s model.Settings, compact bool) map[string]*string {
	configs := map[string]*string{"cleanup.policy": new("delete"), "min.compaction.lag.ms": millis(s.Lag), "retention.ms": new("-1")}
	if s.Retention > 0 {
		configs["retention.ms"] = millis(s.Retention)
	}
	if compact {
		if configs["cleanup.policy"] = new("compact"); s.Retention > 0 || s.Limit > 0 {
			configs["cleanup.policy"] = new("compact,delete")
		}
	}
	return configs
}

func (c *call) createTable(t *topic, s model.Settings, replicas int) error {
	configs := cleanupSettings(s, true)
	if s.SegmentAge > 0 {
		configs["segment.ms"] = millis(s.SegmentAge)
	}
	if t.created.Has("tombstones") {
		configs["delete.retention.ms"] = millis(t.created.Duration("tombstones"))
	}
	return c.withKafkaAdmin(func(ctx context.Context, admin *kadm.Client) error {
		_, err := admin.CreateTopic(ctx, int32(s.Partitions), int16(cmp.Or(replicas, -1)), configs, t.Name)
		return err
	})
}

// kafkaConfigure sets one of Kafka's topic settings, and reads it back.
func (c *call) kafkaConfigure() error {
	key, value, _ := strings.Cut(c.Text("set"), ":")
	n, _ := strconv.Atoi(value) // Only numbers matter to the model.
	millis := time.Duration(max(n, 0)) * time.Millisecond
	return c.withKafkaAdmin(func(ctx context.Context, admin *kadm.Client) error {
		return c.exclusively(c.topic.Name, func() error {
			current := c.settings(c.topic)
			if current.Queue || c.topic.Table && key == "retention.ms" && n > 0 && current.Retention == 0 {
				return errNothingToDo // Kafka has no queue retention, and ignores retention.ms without the policy delete.
			}
			err := c.configure(func(s *model.Settings) {
				switch key {
				case "message.timestamp.type":
					c.update(func() { c.topic.AppendTime = true })
				case "retention.ms":
					s.Retention = millis
				case "retention.bytes":
					s.Limit = max(n, 0)
				case "segment.bytes":
					s.Segment = n
				case "segment.ms":
					s.SegmentAge = millis
				case "min.compaction.lag.ms":
					s.Lag = millis
				}
			}, func() error {
				if c.Has("native") {
					return c.alterTopic(client.TopicChange{KafkaSettings: key + "=" + value, LogCompaction: new(c.topic.Table)})
				}
				answers, err := admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: key, Value: &value}}, c.topic.Name)
				for _, a := range answers {
					err = cmp.Or(err, a.Err)
				}
				return err
			})
			if err != nil {
				return fmt.Errorf("%s=%s is refused: %w", key, value, err)
			}
			time.Sleep(time.Second)
			return c.readBack(ctx, admin, key, value)
		})
	})
}

func (c *call) readBack(ctx context.Context, admin *kadm.Client, key, value string) error {
	described, err := admin.DescribeTopicConfigs(ctx, c.topic.Name)
	for _, topic := range described {
		err = cmp.Or(err, topic.Err)
		for _, got := range topic.Configs {
			if got.Key == key && (got.MaybeValue() != value || got.Source != kmsg.ConfigSourceDynamicTopicConfig) {
				return fmt.Errorf("%s=%s reads back as %s from %v", key, value, got.MaybeValue(), got.Source)
			}
		}
	}
	return err
}

// switchCompaction turns the compaction of a table off for a while, or that of a log on. The log gets a lag that keeps
// all its records, so the rules for its kind still hold.
func (c *call) switchCompaction() error {
	return c.exclusively(c.topic.Name, func() error {
		s := c.settings(c.topic)
		if !c.topic.Table {
			if s.Lag = 24 * time.Hour; s.Queue || c.config.Has("mqtt") { // MQTT retains the messages of a compacted topic in it.
				return errNothingToDo
			}
		}
		e := c.begin(model.Event{Kind: model.Switched, Target: c.topic.Name})
		err := c.setKafkaConfigs(cleanupSettings(s, !c.topic.Table))
		c.pause("for")
		back := c.persist(func() error { return c.setKafkaConfigs(cleanupSettings(s, c.topic.Table)) })
		if back == nil {
			c.end(e, 0)
		}
		if !c.topic.Table { // A work queue cannot be compacted, and a log that stays compacted refuses its workers.
			err = unless(err, kerr.InvalidConfig)
			c.repeatIfLost(func() error {
				return unless(c.setKafkaConfigs(map[string]*string{"cleanup.policy": new("delete")}), kerr.UnknownTopicOrPartition)
			})
		}
		return cmp.Or(back, err)
	})
}

// persist repeats a command that fails during a fault. Kafka's admin client gives up when a broker closes its connection.
func (c *call) persist(command func() error) error {
	for {
		began := c.now()
		err := command()
		if err == nil || c.calmSince(began) || !wait.For(c.ctx, time.Second) {
			return err
		}
	}
}

func (c *call) setKafkaConfigs(configs map[string]*string) error {
	return c.withKafkaAdmin(func(ctx context.Context, admin *kadm.Client) error {
		var changes []kadm.AlterConfig
		for key, value := range configs {
			changes = append(changes, kadm.AlterConfig{Op: kadm.SetConfig, Name: key, Value: value})
		}
		answers, err := admin.AlterTopicConfigs(ctx, changes, c.topic.Name)
		for _, a := range answers {
			err = cmp.Or(err, a.Err)
		}
		return err
	})
}

// purge deletes all records of a topic.
func (c *call) purge() error {
	return c.withKafkaAdmin(func(ctx context.Context, admin *kadm.Client) error {
		e := c.begin(model.Event{Kind: model.Purged, Target: c.topic.Name})
		ends, err := admin.ListCommittedOffsets(ctx, c.topic.Name)
		c.end(e, 0) // The offsets are those of now, so a request that arrives late removes no more.
		if err = cmp.Or(err, ends.Error()); err != nil {
			return err
		}
		starts := kadm.Offsets{}
		ends.Each(func(end kadm.ListedOffset) {
			starts.AddOffset(end.Topic, end.Partition, max(0, end.Offset-int64(c.Int("keep"))), -1)
		})
		answers, err := admin.DeleteRecords(ctx, starts)
		if err = cmp.Or(err, answers.Error()); err == nil && !c.Has("keep") {
			c.update(func() { e.Sure = c.open() })
		}
		if c.topic.Table { // Its policy may lack delete.
			return unless(err, kerr.PolicyViolation)
		}
		return err
	})
}

// kafkaInspect asks what a monitoring tool asks, with the role observe.
func (c *call) kafkaInspect() error {
	kc, err := kgo.NewClient(c.kafkaOptions("monitor")...)
	if err != nil {
		return err
	}
	defer kc.Close()
	ctx, cancel := c.request()
	defer cancel()
	admin, partitions := kadm.NewClient(kc), kadm.TopicsSet{c.topic.Name: {0: {}}}
	groups, err := admin.DescribeGroups(ctx)
	err = errors.Join(err,
		errorOf(kmsg.NewPtrDescribeClusterRequest().RequestWith(ctx, kc)), errorOf(admin.ListEndOffsets(ctx, c.topic.Name)),
		errorOf(admin.DescribeAllLogDirs(ctx, partitions)), errorOf(admin.ListPartitionReassignments(ctx, partitions)),
		unless(errorOf(admin.DescribeProducers(ctx, partitions)), kerr.TopicAuthorizationFailed), // Kafka too asks for the right to read.
		errorOf(admin.ListTransactions(ctx, nil, nil)),
		errorOf(admin.DescribeConsumerGroups(ctx, append(groups.Names(), "none")...)),
		errorOf(admin.DescribeTransactions(ctx, "none")),
		errorOf(admin.OffsetForLeaderEpoch(ctx, kadm.OffsetForLeaderEpochRequest{c.topic.Name: {0: 1}})))
	for _, group := range groups.Names() {
		offsets, fetchErr := admin.FetchOffsets(ctx, group)
		if fetchErr = cmp.Or(fetchErr, offsets.Error()); err == nil && fetchErr != nil {
			return fmt.Errorf("the offsets of a group: %w", fetchErr)
		}
	}
	return err
}

func errorOf[T any](_ T, err error) error { return err }
