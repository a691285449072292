package blackbox

import (
	"context"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// costPartitions gives each of three brokers the same share of a topic.
const costPartitions = 6

// paired measures a figure without and with something. It reports the median of each, and the median of the rounds' ratios with its 95 %
// confidence interval. A machine's speed drifts by more than what is looked for, so rounds are many and short, and the sides take turns to be first.
func paired(b *testing.B, unit string, rounds int, without, with func() float64) {
	b.Helper()
	rounds = min(rounds, sizeFromEnv(b, "MAX_ROUNDS", rounds))
	without() // to warm up
	with()
	base, other, ratios := make([]float64, rounds), make([]float64, rounds), make([]float64, rounds)
	for i := range rounds {
		if i%2 == 0 {
			base[i], other[i] = without(), with()
		} else {
			other[i], base[i] = with(), without()
		}
		ratios[i] = other[i] / base[i]
	}
	// The rank of the true median among n samples has the standard deviation sqrt(n)/2.
	margin := 1.96 / (2 * math.Sqrt(float64(rounds)))
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(quantile(base, 0.5), unit+"-without")
	b.ReportMetric(quantile(other, 0.5), unit+"-with")
	b.ReportMetric(quantile(ratios, 0.5), "ratio")
	b.ReportMetric(quantile(ratios, 0.5-margin), "ratio-at-least")
	b.ReportMetric(quantile(ratios, 0.5+margin), "ratio-at-most")
}

func quantile(values []float64, q float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return sorted[min(max(int(q*float64(len(sorted))), 0), len(sorted)-1)]
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }

// costTopic creates a topic that stays small however long it is published to.
func (e *env) costTopic(b *testing.B, name string) {
	b.Helper()
	_, err := e.client.Admin().CreateTopic(deadline(b, soon), name, client.TopicSpec{
		Partitions: costPartitions, Replicas: 3, TopicConfig: client.TopicConfig{RetentionBytes: 64 << 20, SegmentBytes: 32 << 20},
	})
	require.NoError(b, err)
}

// restart starts a broker that was killed, and waits until all brokers have caught up.
func (e *env) restart(b *testing.B, id int) {
	b.Helper()
	require.NoError(b, e.Start(deadline(b, soon), id))
	for _, broker := range e.Brokers() {
		eventually(b, time.Minute, func() error { return getOK("http://" + broker.Admin + "/readyz?caught-up") })
	}
	time.Sleep(time.Second) // the client connects to it again
}

// costProducer opens a producer that does not compress: all its records are the same.
func costProducer(b *testing.B, c *client.Client, topic string) *client.Producer {
	b.Helper()
	p, err := c.Producer(deadline(b, soon), topic, client.WithCompression(client.NoCompression))
	require.NoError(b, err)
	return p
}

// pipeline is a producer and a subscription of one topic.
type pipeline struct {
	producer *client.Producer
	sub      *client.Subscription
	contexts []context.Context // of the publishes, in turn
}

func newPipeline(b *testing.B, c *client.Client, topic string) *pipeline {
	b.Helper()
	sub, err := c.Subscribe(deadline(b, soon), topic, "cost")
	require.NoError(b, err)
	return &pipeline{producer: costProducer(b, c, topic), sub: sub, contexts: []context.Context{b.Context()}}
}

// rate moves records of 256 bytes through the topic as fast as it can, and returns how many a second.
func (p *pipeline) rate(b *testing.B, records int) float64 {
	b.Helper()
	ctx, began := deadline(b, time.Minute), time.Now()
	received := make(chan error, 1)
	go func() { received <- p.receive(ctx, records) }()
	value := make([]byte, 256)
	for i := range records {
		if err := p.producer.Send(p.contexts[i%len(p.contexts)], client.Record{Value: value}, nil); err != nil {
			b.Fatal(err)
		}
	}
	require.NoError(b, <-received)
	return float64(records) / time.Since(began).Seconds()
}

func (p *pipeline) receive(ctx context.Context, records int) error {
	for range records {
		m, err := p.sub.Receive(ctx)
		if err != nil {
			return err
		}
		if err := p.sub.Ack(m); err != nil {
			return err
		}
	}
	return nil
}

// latencies publishes a record of 256 bytes at each beat, to the partitions in turn, and returns the milliseconds until each was acknowledged.
func latencies(b *testing.B, p *client.Producer, records int, beat time.Duration) []float64 {
	b.Helper()
	ctx, value, took := deadline(b, time.Minute), make([]byte, 256), make([]float64, records)
	var answers sync.WaitGroup
	began := time.Now()
	for i := range records {
		time.Sleep(time.Until(began.Add(time.Duration(i) * beat)))
		answers.Go(func() {
			sent := time.Now()
			if _, err := p.Publish(ctx, client.Record{Value: value, Partition: client.OnPartition(i % costPartitions)}); err != nil {
				b.Error(err)
			}
			took[i] = milliseconds(time.Since(sent))
		})
	}
	answers.Wait()
	return took
}
