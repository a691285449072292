//go:build mix

package blackbox

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/client"
)

const (
	paymentsTopic = applicationPrefix + "payments"
	balancesTopic = applicationPrefix + "balances" // compacted
	ordersTopic   = applicationPrefix + "orders"
)

func (m *mix) kafkaClient(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(m.KafkaAddresses()...), kgo.MetadataMinAge(100*time.Millisecond))...)
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

// transactionalProducer always has a Kafka transaction open, in an ordinary and in a compacted topic. It aborts every
// third one.
type transactionalProducer struct {
	native          *client.Client
	kafka           *kgo.Client
	step            int
	open, committed []string
}

func (m *mix) newTransactionalProducer(t *testing.T) *transactionalProducer {
	t.Helper()
	m.createConfigured(t, paymentsTopic, client.TopicConfig{})
	m.createConfigured(t, balancesTopic, client.TopicConfig{Compacted: true})
	kafka := m.kafkaClient(t, kgo.TransactionalID("payments"), kgo.TransactionTimeout(10*time.Minute))
	return &transactionalProducer{native: m.client, kafka: kafka}
}

func (p *transactionalProducer) advance(t *testing.T) {
	t.Helper()
	if p.step > 0 {
		p.produce(t)
		require.NoError(t, p.checkCommitted(t), "the open transaction must be invisible")
		commit := p.step%3 != 2
		require.NoError(t, p.kafka.EndTransaction(deadline(t, time.Minute), kgo.TransactionEndTry(commit)))
		if commit {
			p.committed = append(p.committed, p.open...)
		}
		eventually(t, soon, func() error { return p.checkCommitted(t) }) // partitions apply a decision after its response
	}
	p.step, p.open = p.step+1, nil
	require.NoError(t, p.kafka.BeginTransaction())
	p.produce(t)
}

func (p *transactionalProducer) produce(t *testing.T) {
	t.Helper()
	var records []*kgo.Record
	for range 3 {
		value := fmt.Sprintf("payment %d.%d", p.step, len(p.open))
		p.open = append(p.open, value)
		for _, topic := range []string{paymentsTopic, balancesTopic} {
			records = append(records, &kgo.Record{Topic: topic, Key: []byte(value), Value: []byte(value)})
		}
	}
	require.NoError(t, p.kafka.ProduceSync(deadline(t, time.Minute), records...).FirstErr())
}

func (p *transactionalProducer) checkCommitted(t *testing.T) error {
	t.Helper()
	for _, topic := range []string{paymentsTopic, balancesTopic} {
		if got := committedValues(t, p.native, topic); !slices.Equal(got, p.committed) {
			return fmt.Errorf("%s has %q, but %q was committed", topic, got, p.committed)
		}
	}
	return nil
}

// consumerGroup is a Kafka group with a member and a lag. At each step, a new member replaces the old one and must
// resume at the committed offset.
type consumerGroup struct {
	mix                 *mix
	member              *kgo.Client
	published, consumed int
}

func (m *mix) newConsumerGroup(t *testing.T) *consumerGroup {
	t.Helper()
	m.createConfigured(t, ordersTopic, client.TopicConfig{})
	return &consumerGroup{mix: m}
}

func (g *consumerGroup) advance(t *testing.T) {
	t.Helper()
	ctx := deadline(t, time.Minute)
	if g.member != nil {
		g.member.Close()
	}
	// A static member takes over at once, whether or not the coordinator has noticed the end of its predecessor.
	g.member = g.mix.kafkaClient(t, kgo.ConsumerGroup("shipping"), kgo.InstanceID("shipper"), kgo.ConsumeTopics(ordersTopic),
		kgo.DisableAutoCommit(), kgo.ProducerBatchCompression(kgo.Lz4Compression()))
	order := func(n int) string { return fmt.Sprintf("order %0200d", n) }
	for range 4 {
		r := &kgo.Record{Topic: ordersTopic, Value: []byte(order(g.published))}
		require.NoError(t, g.member.ProduceSync(ctx, r).FirstErr())
		require.EqualValues(t, g.published, r.Offset)
		g.published++
	}
	for g.consumed < g.published-2 {
		fetches := g.member.PollRecords(ctx, 1)
		require.NoError(t, fetches.Err())
		for _, r := range fetches.Records() {
			require.Equal(t, order(g.consumed), string(r.Value))
			require.NoError(t, g.member.CommitRecords(ctx, r))
			g.consumed++
		}
	}
}
