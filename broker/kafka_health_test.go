package broker

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

// TestOnlyAStalledKafkaGroupIsReported ends a partition with a committed and an aborted transaction. One group has
// committed all records, and the other only the first.
func TestOnlyAStalledKafkaGroupIsReported(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		p := newClusterWith(t, 1, func(c Config) Config {
			c.Kafka.Listen = "127.0.0.1:0"
			return c
		})
		defer p.closeAll()
		p.topic("orders", 1, 1)
		ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
		defer cancel()
		seeds := kgo.SeedBrokers(p.any().KafkaAddr())
		producer, err := kafkaClient(seeds, kgo.DefaultProduceTopic("orders"), kgo.TransactionalID("x"))
		require.NoError(t, err)
		defer producer.Close()
		for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryCommit, kgo.TryAbort} {
			require.NoError(t, producer.BeginTransaction())
			require.NoError(t, producer.ProduceSync(ctx, kgo.StringRecord("v")).FirstErr())
			require.NoError(t, producer.EndTransaction(ctx, end))
		}
		for group, records := range map[string]int{"idle": 2, "stuck": 1} {
			member, err := kafkaClient(seeds, kgo.ConsumeTopics("orders"), kgo.ConsumerGroup(group), kgo.DisableAutoCommit(),
				kgo.FetchIsolationLevel(kgo.ReadCommitted()))
			require.NoError(t, err)
			defer member.Close()
			for range records {
				require.NoError(t, member.CommitRecords(ctx, member.PollRecords(ctx, 1).Records()[0]))
			}
		}
		time.Sleep(11 * time.Minute)
		var reported []string
		for _, list := range p.any().status().Problems {
			for _, c := range list.Cases {
				reported = append(reported, fmt.Sprint(list.Kind, " ", c.Subscription))
			}
		}
		require.Equal(t, []string{"group_stalled stuck"}, reported)
	})
}
