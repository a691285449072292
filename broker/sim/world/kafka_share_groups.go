package world

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/client"
)

// explained returns the error of a Kafka response with its message.
func explained(code int16, message *string) error {
	if err := kerr.ErrorForCode(code); err != nil {
		return fmt.Errorf("%w: %s", err, *cmp.Or(message, new("")))
	}
	return nil
}

// kafkaShareGroup follows a share group with a topic of its own from its configuration to its deletion.
func (c *call) kafkaShareGroup() error {
	topic := fmt.Sprint("shared", c.unique())
	group := topic + c.Text("separator") + "workers"
	defer func() {
		_ = c.administer(func(ctx context.Context) error { return c.deleteTopic(ctx, c.operator.Admin(), topic) }) // It may not exist.
	}()
	compacted := c.Has("compacted")
	spec := client.TopicSpec{Replicas: 1, TopicConfig: client.TopicConfig{Compacted: compacted, LogCompaction: compacted}}
	err := c.administer(func(ctx context.Context) error { return errorOf(c.operator.Admin().CreateTopic(ctx, topic, spec)) })
	if err != nil {
		return err
	}
	time.Sleep(time.Second) // All brokers learn of it.
	return c.withKafka(func(kc *kgo.Client) error {
		ctx, cancel := c.request()
		defer cancel()
		if err := useShareGroup(ctx, kc, group, topic); err != nil {
			return err
		}
		if c.Has("delete") {
			if _, err := kadm.NewClient(kc).DeleteGroup(ctx, group); err != nil {
				return err
			}
		}
		time.Sleep(time.Second)
		described, err := (&kmsg.DescribeConfigsRequest{
			Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}},
		}).RequestWith(ctx, kc)
		if err != nil {
			return err
		}
		kept := slices.ContainsFunc(described.Resources[0].Configs, func(s kmsg.DescribeConfigsResponseResourceConfig) bool {
			return s.Name == offsetReset && *s.Value == "earliest"
		})
		if !kept { // Without a fault, that is a failed call.
			return fmt.Errorf("the share group has lost its settings (deleted: %v)", c.Has("delete"))
		}
		return nil
	})
}

const offsetReset = "share.auto.offset.reset"

// configureShareGroup makes a share group begin at the oldest record.
func configureShareGroup(ctx context.Context, kc *kgo.Client, group string) error {
	configured, err := (&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: offsetReset, Value: new("earliest")}},
	}}}).RequestWith(ctx, kc)
	if err != nil {
		return err
	}
	return explained(configured.Resources[0].ErrorCode, configured.Resources[0].ErrorMessage)
}

// useShareGroup configures a group, lets a member join and leave, and gives the group an offset.
func useShareGroup(ctx context.Context, kc *kgo.Client, group, topic string) error {
	if err := configureShareGroup(ctx, kc, group); err != nil {
		return err
	}
	for _, epoch := range []int32{0, -1} {
		req := kmsg.ShareGroupHeartbeatRequest{GroupID: group, MemberID: "member", MemberEpoch: epoch, SubscribedTopicNames: []string{topic}}
		resp, err := req.RequestWith(ctx, kc)
		if err == nil {
			err = explained(resp.ErrorCode, resp.ErrorMessage)
		}
		if err != nil {
			return err
		}
	}
	resp, err := (&kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
		{Topic: topic, Partitions: make([]kmsg.AlterShareGroupOffsetsRequestTopicPartition, 1)},
	}}).RequestWith(ctx, kc)
	if err != nil {
		return err
	}
	return explained(resp.ErrorCode, resp.ErrorMessage)
}
