package mqttclients

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/bench/programtest"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/background"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/protocol/attr"
)

// TestExchange checks that MQTT clients, the Go SDK and a Kafka client work on one set of data.
func TestExchange(t *testing.T) {
	requireClients(t)
	c := startTrunkline(t, localcluster.Spec{Kafka: true, Config: map[string]string{
		"mqtt.rules": localcluster.List("meters/{key}/reading=readings", "config/{key}=config", "calls/{key}=calls"),
	}})
	c.tool(t, "topic create readings --partitions 4")
	c.tool(t, "topic create calls")
	c.tool(t, "kv create config")
	tcp := endpoint{}.at(c.Cluster.MQTTAddresses()...)
	t.Run("default", func(t *testing.T) { eachClient(t, tcp, func(u *user) { c.checkRecords(u, u.root, "mqtt", u.root) }) })
	t.Run("rule", func(t *testing.T) {
		eachClient(t, tcp, func(u *user) {
			meter := unique()
			c.checkRecords(u, "meters/"+meter+"/reading", "readings", meter)
		})
	})
	t.Run("bucket", func(t *testing.T) {
		eachClient(t, tcp, func(u *user) { c.checkBucket(u, "config/"+u.root, "config", u.root) })
	})
	t.Run("request", func(t *testing.T) {
		c.answerCalls(t)
		for _, l := range libraries {
			t.Run(l.name, func(t *testing.T) {
				u := newUser(t, l, 5, tcp)
				s := u.subscribe(options{Topic: u.root, QoS: 1})
				u.publish(options{Topic: "calls/upper", QoS: 1, Properties: sampleProperties(u.root)}, "hello")
				s.expect(message{Topic: u.root, QoS: 1, CorrelationData: "call-7", Payload: "HELLO"})
			})
		}
		t.Run("mosquitto_rr", func(t *testing.T) {
			host, port, _ := strings.Cut(c.Cluster.MQTTAddresses()[0], ":")
			got := programtest.Run(t, "", []string{"mosquitto_rr"}, "-h", host, "-p", port, "-t", "calls/upper", "-e", "answers/rr", "-m", "hello")
			require.Equal(t, []string{"HELLO"}, got)
		})
	})
}

// checkRecords publishes through each of the three protocols, and reads all messages through each. The MQTT name
// stands for the key in the topic.
func (c trunkline) checkRecords(u *user, name, topic, key string) {
	ctx := programtest.Context(u.T)
	s := u.subscribe(options{Topic: name, QoS: 2})
	u.publish(options{Topic: name, QoS: 1}, "mqtt")
	_, err := c.Client.Publish(ctx, topic, client.Record{Key: []byte(key), Value: []byte("go"), Headers: []client.Header{{Key: "from", Value: []byte("go")}}})
	require.NoError(u, err)
	kafka, err := kgo.NewClient(kgo.SeedBrokers(c.Cluster.KafkaAddresses()...), kgo.ConsumeTopics(topic))
	require.NoError(u, err)
	defer kafka.Close()
	record := &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte("kafka"), Headers: []kgo.RecordHeader{{Key: "from", Value: []byte("kafka")}}}
	require.NoError(u, kafka.ProduceSync(ctx, record).FirstErr())

	want := slices.Concat(plain(name, 1, "mqtt"), plain(name, 2, "go", "kafka"))
	if u.version == 5 {
		want[1].User, want[2].User = "from:go", "from:kafka"
	}
	// Kafka's clients choose a key's partition in their own way, so the order is not defined.
	require.ElementsMatch(u, want, await(len(want), s))

	reader, err := c.Client.Reader(ctx, topic, client.StartAt(client.Earliest()), client.WithKeys(client.Key(key)))
	require.NoError(u, err)
	defer reader.Close(ctx)
	var inGo, inKafka []string
	for range want {
		m, err := reader.Receive(ctx)
		require.NoError(u, err)
		inGo = append(inGo, string(m.Value))
	}
	for len(inKafka) < len(want) {
		fetches := kafka.PollFetches(ctx)
		require.NoError(u, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			if string(r.Key) == key {
				inKafka = append(inKafka, string(r.Value))
			}
		})
	}
	require.ElementsMatch(u, []string{"mqtt", "go", "kafka"}, inGo)
	require.ElementsMatch(u, inGo, inKafka)
}

// checkBucket checks that the value of a key is the retained message of its MQTT name.
func (c trunkline) checkBucket(u *user, name, bucket, key string) {
	ctx := programtest.Context(u.T)
	b, err := c.Client.Bucket(ctx, bucket)
	require.NoError(u, err)
	defer b.Close(ctx)
	_, err = b.Put(ctx, key, []byte("first"))
	require.NoError(u, err)
	s := u.subscribe(options{Topic: name, QoS: 1})
	await(1, s)
	_, err = b.Put(ctx, key, []byte("second"))
	require.NoError(u, err)

	u.publish(options{Topic: name, QoS: 1, Retain: true}, "third")
	entry, err := b.Get(ctx, key)
	require.NoError(u, err)
	require.Equal(u, "third", string(entry.Value))
	u.publish(options{Topic: name, QoS: 1, Retain: true}, "")
	_, err = b.Get(ctx, key)
	require.ErrorIs(u, err, client.ErrKeyNotFound)

	want := plain(name, 1, "first", "second", "third", "")
	want[0].Retain = true
	s.expect(want...)
}

// answerCalls runs a Go worker that answers each request in upper case.
func (c trunkline) answerCalls(t *testing.T) {
	worker, err := c.Client.Worker(t.Context(), "calls", "upper")
	require.NoError(t, err)
	t.Cleanup(background.Go(t.Context(), func(ctx context.Context) {
		worker.Run(ctx, func(ctx context.Context, job *client.Job) error {
			answer := client.Record{Value: []byte(strings.ToUpper(string(job.Value)))}
			for _, h := range job.Headers {
				switch h.Key {
				case attr.ResponseTopic:
					answer.Key = h.Value
				case attr.CorrelationData:
					answer.Headers = append(answer.Headers, h)
				}
			}
			_, err := c.Client.Publish(ctx, "mqtt", answer)
			return err
		})
	}))
}
