//go:build helm

package helm_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
)

const (
	service         = "prod." + namespace + ".svc.cluster.local"
	externalService = "prod.mq.example"
	keysPerClient   = 32
)

// load publishes numbered records through the native and Kafka listeners, inside and outside, and reads them.
type load struct {
	reader       *client.Client
	acknowledged map[string]*atomic.Int64 // by publisher
	received     atomic.Int64
	stopping     atomic.Bool
	publishers   sync.WaitGroup
}

func startLoad(t *testing.T, dir, token string) *load {
	ctx, ca := t.Context(), filepath.Join(dir, "ca.crt")
	l := &load{acknowledged: map[string]*atomic.Int64{}}
	for _, addr := range []string{externalService + ":7500", service + ":7400"} {
		dial, cancel := context.WithTimeout(ctx, patience)
		c, err := client.Connect(dial, []string{addr}, client.WithCA(ca), client.WithToken([]byte(token)))
		cancel()
		require.NoError(t, err)
		t.Cleanup(func() { c.Close(ctx) })
		if l.reader == nil {
			l.reader = c
			require.Equal(t, "prod-1.mq.example:7500", c.Brokers()[0].Listen)
		}
		l.publish(t, addr, func(key, value []byte) error {
			_, err := c.Publish(ctx, "calls", client.Record{Key: key, Value: value})
			return err
		})
	}
	for _, addr := range []string{externalService + ":9094", service + ":9092"} {
		c, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.DialTLSConfig(trusting(t, ca)), kgo.MetadataMinAge(time.Second),
			kgo.SASL(plain.Auth{User: "billing", Pass: token}.AsMechanism()))
		require.NoError(t, err)
		context.AfterFunc(ctx, c.Close)
		l.publish(t, addr, func(key, value []byte) error {
			return c.ProduceSync(ctx, &kgo.Record{Topic: "calls", Key: key, Value: value}).FirstErr()
		})
	}
	var reading sync.WaitGroup
	reading.Go(func() { l.read(t, &l.received) })
	t.Cleanup(func() { l.publishers.Wait(); reading.Wait() })

	device := mqtt.NewClient(mqtt.NewClientOptions().AddBroker("tls://" + externalService + ":8883").SetClientID("meter").
		SetTLSConfig(trusting(t, ca)).SetUsername("billing").SetPassword(token))
	done := func(op mqtt.Token) {
		require.True(t, op.WaitTimeout(patience))
		require.NoError(t, op.Error())
	}
	done(device.Connect())
	done(device.Publish("meters/1", 1, false, "17"))
	device.Disconnect(1000)
	return l
}

func (l *load) publish(t *testing.T, name string, send func(key, value []byte) error) {
	count := new(atomic.Int64)
	l.acknowledged[name] = count
	l.publishers.Go(func() {
		for n := 0; !l.stopping.Load() && wait.For(t.Context(), 50*time.Millisecond); n++ {
			err := send(fmt.Append(nil, name, "/", n%keysPerClient), fmt.Append(nil, n/keysPerClient))
			if t.Context().Err() != nil || !assert.NoError(t, err, name) {
				return
			}
			count.Add(1)
		}
	})
}

// read requires the numbers of each key in order, without gaps or repetitions.
func (l *load) read(t *testing.T, count *atomic.Int64, options ...client.ReaderOption) {
	r, err := l.reader.Reader(t.Context(), "calls", options...)
	if !assert.NoError(t, err) {
		return
	}
	defer r.Close(t.Context())
	next := map[string]int{}
	for m, err := range r.Messages(t.Context()) {
		if t.Context().Err() != nil || !assert.NoError(t, err) || !assert.Equal(t, strconv.Itoa(next[string(m.Key)]), string(m.Value), "%s", m.Key) {
			return
		}
		next[string(m.Key)]++
		count.Add(1)
	}
}

func awaitCount(t *testing.T, name string, count *atomic.Int64, least int64) {
	t.Helper()
	await(t, func() error {
		return expect(count.Load() >= least, "%s is at %d of %d records", name, count.Load(), least)
	})
}

// awaitProgress waits until each publisher has written all of its keys again, and the reader has got that far.
func (l *load) awaitProgress(t *testing.T) {
	t.Helper()
	goals := map[string]int64{}
	for name, count := range l.acknowledged {
		goals[name] = count.Load() + keysPerClient
	}
	for name, count := range l.acknowledged {
		awaitCount(t, name, count, goals[name])
	}
	awaitCount(t, "the reader", &l.received, l.total())
}

func (l *load) total() (n int64) {
	for _, count := range l.acknowledged {
		n += count.Load()
	}
	return n
}

// finish requires that exactly the acknowledged records are stored.
func (l *load) finish(t *testing.T) {
	l.stopping.Store(true)
	l.publishers.Wait()
	awaitCount(t, "the reader", &l.received, l.total())
	var stored atomic.Int64
	l.read(t, &stored, client.StopAtEnd())
	require.Equal(t, l.total(), stored.Load())
	t.Logf("%d records were acknowledged, and read once and in order", l.total())
}
