//go:build sites

package sites

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
)

var (
	rate    = flag.Int("rate", 0, "records of 1 KiB per second to publish beside the applications")
	oneName = flag.Bool("one-name", false, "give franz-go one bootstrap name that resolves to all brokers")
	backoff = flag.Duration("backoff", 0, "the constant retry backoff of franz-go; 0 selects its default")
)

// kafkaOptions returns what the flags select.
func (c *cluster) kafkaOptions() (opts []kgo.Opt) {
	const name = "brokers.invalid:9092"
	dial := func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		addresses := []string{address}
		if address == name { // The standard dialer also tries the addresses of a name in turn.
			addresses = c.endpoints.Kafka
		}
		for _, address := range addresses {
			if conn, err = new(net.Dialer).DialContext(ctx, network, address); err == nil {
				break
			}
		}
		return conn, err
	}
	if *oneName {
		opts = append(opts, kgo.SeedBrokers(name), kgo.Dialer(dial))
	}
	if *backoff > 0 {
		opts = append(opts, kgo.RetryBackoffFn(func(int) time.Duration { return *backoff }))
	}
	return opts
}

const stepPause = 20 * time.Millisecond

// repeat runs a step until the test ends. The result waits until the step has succeeded a few more times.
func (c *cluster) repeat(name string, step func(ctx context.Context, n int) error) (awaitProgress func()) {
	var successes atomic.Int64
	done := make(chan struct{})
	c.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for n, failing, last := 0, false, time.Now(); wait.For(c.Context(), stepPause); n++ {
			err := step(c.Context(), n)
			if err == nil {
				if successes.Add(1); time.Since(last) > 2*time.Second {
					c.Logf("%s: paused for %v", name, time.Since(last).Round(time.Millisecond))
				}
				last = time.Now()
			} else if !failing && c.Context().Err() == nil {
				c.Logf("%s: %v", name, err)
			}
			failing = err != nil
		}
	}()
	return func() {
		want := successes.Load() + 5
		require.Eventually(c, func() bool { return successes.Load() >= want }, programtest.Patience, stepPause, name)
	}
}

// startClients runs transactions of both protocols, which write each value to debits and to credits, and a lock.
func (c *cluster) startClients() (awaitProgress func()) {
	sdk := must(client.Connect(c.Context(), c.endpoints.Native.Brokers, must(c.endpoints.Native.Options())...))
	c.Cleanup(func() { _ = sdk.Close(c.Context()) })
	must(sdk.Admin().CreateBucket(c.Context(), "locks", client.BucketSpec{}))
	locks, token := must(sdk.Bucket(c.Context(), "locks")), client.Revision(0)
	all := []func(){
		c.repeat("Kafka transaction", c.kafkaTransfer()),
		c.repeat("native transaction", func(ctx context.Context, n int) error {
			return sdk.Transact(ctx, func(t *client.Transaction) error {
				record := client.Record{Value: fmt.Append(nil, "native-", n)}
				if err := t.PublishTo("debits", 0, record); err != nil {
					return err
				}
				return t.PublishTo("credits", 0, record)
			})
		}),
		c.repeat("lock", func(ctx context.Context, _ int) error {
			lock, err := locks.Lock(ctx, "lock")
			if err != nil {
				return err
			}
			assert.Greater(c, lock.Token(), token, "the fencing token")
			token = lock.Token()
			return lock.Unlock(ctx)
		}),
	}
	if *rate > 0 {
		c.publishBulk(must(sdk.Producer(c.Context(), "bulk")))
	}
	return func() {
		for _, await := range all {
			await()
		}
	}
}

// kafkaTransfer replaces its client after an error, as an application whose producer was fenced must.
func (c *cluster) kafkaTransfer() func(context.Context, int) error {
	opts := []kgo.Opt{kgo.SeedBrokers(c.endpoints.Kafka...), kgo.TransactionalID("transfers"), kgo.MetadataMinAge(100 * time.Millisecond)}
	connect := func() (*kgo.Client, func() bool) {
		k := must(kgo.NewClient(append(opts, c.kafkaOptions()...)...))
		return k, context.AfterFunc(c.Context(), k.Close) // only Close interrupts a record in flight
	}
	k, keep := connect()
	return func(ctx context.Context, n int) error {
		err := k.BeginTransaction()
		for _, topic := range []string{"debits", "credits"} {
			if err == nil && wait.For(ctx, 5*stepPause) { // the pause lets cuts fall inside the transaction
				err = k.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: fmt.Append(nil, "kafka-", n)}).FirstErr()
			}
		}
		if err == nil {
			err = k.EndTransaction(ctx, kgo.TryCommit)
		}
		if err != nil && keep() {
			k.Close()
			k, keep = connect()
		}
		return err
	}
}

func (c *cluster) publishBulk(p *client.Producer) {
	var acked atomic.Int64
	began, last := time.Now(), time.Now()
	c.Cleanup(func() { c.Logf("bulk: %.0f records per second", float64(acked.Load())/time.Since(began).Seconds()) })
	c.repeat("bulk", func(ctx context.Context, _ int) error {
		values := make([]byte, int(min(time.Since(last), 5*stepPause).Seconds()*float64(*rate))<<10)
		last = time.Now()
		must(rand.Read(values))
		for value := range slices.Chunk(values, 1<<10) {
			err := p.Send(ctx, client.Record{Value: value}, func(_ client.Receipt, err error) {
				if err == nil {
					acked.Add(1)
				}
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// requireWholeTransactions requires that each side of a transfer has the other, which may become visible a little later.
func (c *cluster) requireWholeTransactions(site string) {
	for one, other := range map[string]string{"debits": "credits", "credits": "debits"} {
		values := slices.Sorted(strings.FieldsSeq(c.read(site, one)))
		require.NotEmpty(c, values)
		require.Equal(c, slices.Compact(slices.Clone(values)), values, "a transaction was repeated")
		programtest.Eventually(c.T, func(context.Context) error {
			others := slices.Sorted(strings.FieldsSeq(c.read(site, other)))
			for _, value := range values {
				if _, found := slices.BinarySearch(others, value); !found {
					return fmt.Errorf("%s has %s, but %s does not", one, value, other)
				}
			}
			return nil
		})
	}
}
