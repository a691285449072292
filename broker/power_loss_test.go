package broker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/client"
)

func withAllListeners(cfg Config) Config {
	const port = "127.0.0.1:0"
	cfg.Kafka.Listen = port
	cfg.MQTT = MQTTConfig{
		Listen: port, TLSListen: port, WebSocketListen: port, QUICListen: port, Rules: []string{"meters/{key}=records"},
	}
	return cfg
}

func TestAcknowledgedWritesOfAllListenersSurviveAPowerLoss(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 4*soon)
		defer cancel()
		p := newClusterWith(t, 3, withAllListeners)
		p.topic("records", 1, 3)
		c := p.sdk(ctx)
		defer c.Close(ctx)
		_, err := c.Admin().CreateBucket(ctx, "kv", client.BucketSpec{Partitions: 1})
		require.NoError(t, err)
		kv, err := c.Bucket(ctx, "kv")
		require.NoError(t, err)

		// The first power loss destroys all unsynced data, and the second a random part of it.
		var acknowledged []string
		for round, survivors := range []*rand.Rand{nil, rand.New(rand.NewPCG(1, 2))} {
			_, err = kv.Put(ctx, fmt.Sprint(round), []byte("stored"))
			require.NoError(t, err)
			acknowledged = append(acknowledged, p.writeThroughAllListeners(ctx)...)

			left := host.FS.(*storefs.Mem).CrashClone(survivors)
			p.closeAll() // What the brokers write now goes to the old disk.
			host.FS = left
			p.openWithAllListeners()

			require.Equal(t, acknowledged, readValues(ctx, t, c, "records"))
			for key := range round + 1 {
				entry, err := kv.Get(ctx, fmt.Sprint(key))
				require.NoError(t, err)
				require.Equal(t, "stored", string(entry.Value))
			}
			if round == 0 { // The next power loss also finds snapshots, checkpoints and the files of a key index.
				p.closeAll()
				p.openWithAllListeners()
			}
		}
		require.Zero(t, p.log.count("damaged"), "every broker recovers from its own disk")
		require.NoDirExists(t, p.dir, "nothing is on the real disk")
	})
}

func (p *testCluster) openWithAllListeners() {
	for _, m := range p.members {
		p.open(withAllListeners(p.founder(m.ID)))
	}
	p.await("ready", p.ready)
}

// writeThroughAllListeners publishes to "records" through each listener of each broker, and returns the values.
func (p *testCluster) writeThroughAllListeners(ctx context.Context) (values []string) {
	next := func() string {
		values = append(values, fmt.Sprint("record ", len(values)))
		return values[len(values)-1]
	}
	for _, b := range p.brokers {
		code, body := get(p.t, b, "/livez")
		require.Equal(p.t, http.StatusOK, code, body)
		for _, over := range []client.Transport{client.TransportQUIC, client.TransportTCP} {
			c, err := connect(ctx, []string{b.Addr()}, trust(b), client.WithTransport(over))
			require.NoError(p.t, err)
			_, err = c.Publish(ctx, "records", client.Record{Value: []byte(next())})
			require.NoError(p.t, errors.Join(err, c.Close(ctx)))
		}
		kafka := recordsClient(p.t, b)
		require.NoError(p.t, kafka.ProduceSync(ctx, kgo.StringRecord(next())).FirstErr())
		kafka.Close()
		dial := mqttDialer{p.t, ctx, trusting(b)}
		for _, over := range []func(*Broker) *mqtttest.Client{dial.tcp, dial.tls12, dial.webSocket, dial.quic} {
			meter := over(b)
			meter.Connect(packet.Login{})
			meter.Publish(mqtttest.Message("meters/7", next(), 1))
			meter.Close()
		}
	}
	return values
}

func readValues(ctx context.Context, t *testing.T, c *client.Client, topic string) (values []string) {
	r, err := c.Reader(ctx, topic, client.StartAt(client.Earliest()), client.StopAtEnd())
	require.NoError(t, err)
	defer r.Close(ctx)
	for {
		m, err := r.Receive(ctx)
		if errors.Is(err, io.EOF) {
			return values
		}
		require.NoError(t, err)
		values = append(values, string(m.Value))
	}
}
