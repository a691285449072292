package broker

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/protocol"
)

func TestAKafkaGroupSurvivesItsCoordinator(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		if testing.Short() {
			t.Skip("it starts three brokers")
		}
		p := newClusterWith(t, 3, func(c Config) Config {
			c.Kafka.Listen = "127.0.0.1:0"
			return c
		})
		defer p.closeAll()
		p.topic("orders", 1, 3)
		ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
		defer cancel()
		var seeds []string
		for _, b := range p.brokers {
			seeds = append(seeds, b.KafkaAddr())
		}
		cl, err := kafkaClient(kgo.SeedBrokers(seeds...), kgo.DefaultProduceTopic("orders"), kgo.ConsumeTopics("orders"), kgo.ConsumerGroup("g"),
			kgo.DisableAutoCommit(), kgo.MetadataMinAge(50*time.Millisecond), kgo.RetryTimeout(soon))
		require.NoError(t, err)
		defer cl.Close()
		admin := kadm.NewClient(cl)
		wantCommitted := func(want int64) {
			// franz-go does not retry this request if its cached coordinator refuses the connection. The next heartbeat
			// replaces that coordinator.
			var offsets kadm.OffsetResponses
			var err error
			p.await("the client looks for the new coordinator", func() bool {
				offsets, err = admin.FetchOffsets(ctx, "g")
				return !errors.Is(err, syscall.ECONNREFUSED)
			})
			require.NoError(t, err)
			require.Equal(t, want, offsets["orders"][0].At)
		}
		consumeOne := func() {
			require.NoError(t, cl.ProduceSync(ctx, kgo.StringRecord("v")).FirstErr())
			require.Equal(t, 1, cl.PollFetches(ctx).NumRecords())
			require.NoError(t, cl.CommitUncommittedOffsets(ctx))
		}
		consumeOne()
		member, generation := cl.GroupMetadata()
		topic, _ := p.any().meta.Image().TopicNamed(protocol.GroupsTopic)
		require.Equal(t, 3, topic.Replicas)

		coordinator := admin.FindGroupCoordinators(ctx, "g")["g"]
		require.NoError(t, coordinator.Err)
		p.close(protocol.BrokerID(coordinator.NodeID))
		wantCommitted(1)
		consumeOne()
		wantCommitted(2)
		sameMember, sameGeneration := cl.GroupMetadata()
		require.Equal(t, []any{member, generation}, []any{sameMember, sameGeneration})
	})
}

func TestKafkaTimeoutsAreConfigured(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		p := newClusterWith(t, 1, func(c Config) Config {
			c.Kafka = KafkaConfig{
				Listen: "127.0.0.1:0", MaxTransactionTimeout: time.Hour, OffsetRetention: 2 * time.Minute,
				MinSessionTimeout: time.Second, MaxSessionTimeout: time.Minute, InitialRebalanceDelay: 3 * time.Second,
			}
			return c
		})
		defer p.closeAll()
		cl, err := kafkaClient(kgo.SeedBrokers(p.any().KafkaAddr()))
		require.NoError(t, err)
		defer cl.Close()
		described, err := kadm.NewClient(cl).DescribeBrokerConfigs(t.Context(), 1)
		require.NoError(t, err)
		values := map[string]string{}
		for _, c := range described[0].Configs {
			values[c.Key] = c.MaybeValue()
		}
		require.Subset(t, values, map[string]string{
			"transaction.max.timeout.ms": "3600000", "offsets.retention.minutes": "2", "group.min.session.timeout.ms": "1000",
			"group.max.session.timeout.ms": "60000", "group.initial.rebalance.delay.ms": "3000",
		})
		for timeout, want := range map[time.Duration]error{time.Hour: nil, time.Hour + time.Second: kerr.InvalidTransactionTimeout} {
			producer, err := kafkaClient(kgo.SeedBrokers(p.any().KafkaAddr()), kgo.TransactionalID("flink"), kgo.TransactionTimeout(timeout))
			require.NoError(t, err)
			_, _, err = producer.ProducerID(t.Context())
			producer.Close()
			require.ErrorIs(t, err, want)
		}
	})
}
