package broker

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/mqtttest"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/client"
)

// countsAll adds the wake-ups and the copies, which take a minute to count.
var countsAll = os.Getenv("COUNT_ALL") != ""

// oneCommit is a request whose leader replicates one entry, while all three replicas fsync it.
var oneCommit = counts{1, 1, 1, 3}

// countedOperations has what each operation may cost, and the least that it needs. docs/internals/performance.md explains
// the latter.
// Lower a limit when an operation becomes cheaper.
var countedOperations = []struct {
	name         string
	limit, least counts
	prepare      func(*countedUser) meteredSteps
}{
	{"Connect, QUIC", counts{2, 0, 0, 0}, counts{2, 0, 0, 0}, countConnect(client.TransportQUIC)},
	{"Connect, TCP", counts{3, 0, 0, 0}, counts{3, 0, 0, 0}, countConnect(client.TransportTCP)},
	{"Publish, QUIC", oneCommit, oneCommit, countPublish(client.TransportQUIC)},
	{"Publish, TCP", oneCommit, oneCommit, countPublish(client.TransportTCP)},
	{"New producer, publish", counts{3, 2, 1, 3}, counts{2, 1, 1, 3}, countFirstPublish},
	{"Publish to delivery", oneCommit, oneCommit, countDelivery},
	{"Acknowledge", oneCommit, oneCommit, countAck},
	{"Publish to worker", oneCommit, oneCommit, countJob},
	{"Acknowledge a job", oneCommit, oneCommit, countJobAck},
	{"Put", oneCommit, oneCommit, countPut},
	{"Get", counts{1, 1, 0, 0}, counts{1, 1, 0, 0}, countGet},
	{"Compare-and-swap", oneCommit, oneCommit, countSwap},
	{"Lock in a session", oneCommit, oneCommit, countLock},
	{"Unlock in a session", oneCommit, oneCommit, countUnlock},
	{"Unlock to next holder", counts{2, 2, 2, 6}, oneCommit, countHandOver},
	{"Lock and unlock, no session", counts{3, 3, 3, 9}, counts{2, 2, 2, 6}, countPrivateLock},

	{"Transaction, 2 partitions", counts{1, 3, 3, 18}, counts{1, 2, 2, 9}, countTransaction},
	{"Transaction, key and ack", counts{1, 3, 3, 18}, counts{1, 2, 2, 9}, countProcessing},
	{"Kafka transaction", counts{4, 4, 4, 18}, counts{3, 3, 3, 12}, countKafkaTransactions(1)},
	{"Kafka transaction, 3 times", counts{12, 12, 17, 57}, counts{9, 9, 9, 30}, countKafkaTransactions(3)},

	{"Kafka produce", oneCommit, oneCommit, countKafkaProduce},
	{"Kafka offset commit", oneCommit, oneCommit, countKafkaCommit},
	{"MQTT publish, QoS 1", oneCommit, oneCommit, countMQTTPublish(1)},
	{"MQTT publish, QoS 2", counts{2, 3, 3, 9}, counts{2, 2, 2, 6}, countMQTTPublish(2)},
	{"MQTT to delivery, QoS 1", oneCommit, oneCommit, countMQTTDelivery(1)},
	{"MQTT to delivery, QoS 2", counts{1, 3, 3, 9}, counts{1, 2, 2, 6}, countMQTTDelivery(2)},
}

// TestOperationCounts fails if an operation needs more round trips or fsyncs than its limit, or waits for a timer.
func TestOperationCounts(t *testing.T) {
	const row = "| %-27v | %-12v | %-12v | %-7v | %-10v | %-6v | %-7v | %-11v | %-8v | %-10v | %-16v | %-12v | %-6v |\n"
	var table strings.Builder
	fmt.Fprintf(&table, row, "Operation", "Client trips", "Broker trips", "Commits", "All fsyncs", "Timers", "Packets", "Allocations",
		"Wake-ups", "Raft steps", "Replicas visited", "System calls", "Copies")
	if countsAll {
		runtime.SetBlockProfileRate(1)
		defer runtime.SetBlockProfileRate(0)
	}
	defer func() { t.Log("The least that an operation needs is in brackets.\n" + table.String()) }()
	simulate(t, func(t *testing.T) {
		host.kafka = franzSupportsSynctest
		m := newMeteredCluster(t)
		for i, op := range countedOperations {
			if strings.HasPrefix(op.name, "Kafka") && !host.kafka {
				continue
			}
			u := &countedUser{meteredCluster: m, ctx: t.Context(), name: fmt.Sprint("counted-", i)}
			got, least := u.count(op.prepare, op.limit), op.least
			if !got.within(op.limit) {
				t.Errorf("%s costs %+v and waits %v for timers, but its limit is %+v", op.name, got.counts, got.timers, op.limit)
			}
			beside := func(got, least any) string { return fmt.Sprintf("%v (%v)", got, least) }
			fmt.Fprintf(&table, row, op.name, beside(got.client, least.client), beside(got.broker, least.broker),
				beside(got.commits, least.commits), beside(got.fsyncs, least.fsyncs), got.timers,
				beside(got.work[packets], 2*least.client+4*least.broker), got.work[allocations],
				got.work[wakeUps], got.work[raftSteps], got.work[visits], got.work[systemCalls], got.copies)
		}
	})
}

// countedUser has the clients of one operation. They are closed before the next, so that their traffic does not count there.
type countedUser struct {
	*meteredCluster
	ctx     context.Context
	name    string // of its topic, group and so on
	closers []func()
}

// countedRecord has 100 bytes that no client can compress.
var countedRecord = client.Record{Value: []byte((rand.Text() + rand.Text() + rand.Text() + rand.Text())[:100])}

func (u *countedUser) count(prepare func(*countedUser) meteredSteps, limit counts) countSample {
	defer func() {
		for _, closeClient := range u.closers {
			closeClient()
		}
	}()
	return u.measure(prepare(u), limit)
}

func errorOf[T any](_ T, err error) error { return err }

func (u *countedUser) native(opts ...client.Option) *client.Client {
	c, err := connect(u.ctx, []string{u.any().Addr()}, append(opts, trust(u.any()))...)
	require.NoError(u.t, err)
	u.closers = append(u.closers, func() { c.Close(u.ctx) })
	return c
}

func (u *countedUser) createTopic(name string) {
	u.topic(name, 1, 3)
	u.placeLeaders()
}

// publisher creates the topic, and returns a function that publishes to it.
func (u *countedUser) publisher(opts ...client.Option) func() error {
	u.createTopic(u.name)
	p, err := u.native(opts...).Producer(u.ctx, u.name)
	require.NoError(u.t, err)
	return func() error { return errorOf(p.Publish(u.ctx, countedRecord)) }
}

func inSequence(steps ...func() error) func() error {
	return func() (err error) {
		for i := 0; i < len(steps) && err == nil; i++ {
			if steps[i] != nil {
				err = steps[i]()
			}
		}
		return err
	}
}

// inBackground splits a step into its start and the wait for its result.
func inBackground(step func() error) (start, await func() error) {
	result := make(chan error, 1)
	return func() error {
		go func() { result <- step() }()
		return nil
	}, func() error { return <-result }
}

func countConnect(over client.Transport) func(*countedUser) meteredSteps {
	return func(u *countedUser) meteredSteps {
		var c *client.Client
		return meteredSteps{
			run:   func() error { c = u.native(client.WithTransport(over)); return nil },
			after: func() error { return c.Close(u.ctx) },
		}
	}
}

func countPublish(over client.Transport) func(*countedUser) meteredSteps {
	return func(u *countedUser) meteredSteps { return meteredSteps{run: u.publisher(client.WithTransport(over))} }
}

func countFirstPublish(u *countedUser) meteredSteps {
	u.createTopic(u.name)
	c := u.native()
	var p *client.Producer
	return meteredSteps{
		run: inSequence(
			func() (err error) { p, err = c.Producer(u.ctx, u.name); return err },
			func() error { return errorOf(p.Publish(u.ctx, countedRecord)) }),
		after: func() error { return p.Close(u.ctx) },
	}
}

func countDelivery(u *countedUser) meteredSteps {
	publish := u.publisher()
	sub, err := u.native().Subscribe(u.ctx, u.name, "s", client.StartAt(client.Earliest()))
	require.NoError(u.t, err)
	var m *client.Message
	return meteredSteps{
		run:   inSequence(publish, func() (err error) { m, err = sub.Receive(u.ctx); return err }),
		after: func() error { return errors.Join(sub.Ack(m), sub.Commit(u.ctx)) },
	}
}

func countJob(u *countedUser) meteredSteps {
	publish := u.publisher()
	w, err := u.native().Worker(u.ctx, u.name, "w", client.StartAt(client.Earliest()))
	require.NoError(u.t, err)
	var j *client.Job
	// A worker that is not waiting counts as busy, and returns its jobs.
	receive, received := inBackground(func() (err error) { j, err = w.Receive(u.ctx); return err })
	return meteredSteps{
		before: receive,
		run:    inSequence(publish, received),
		after:  func() error { return errors.Join(w.Ack(j), w.Commit(u.ctx)) },
	}
}

// second counts the step that follows an operation instead.
func (s meteredSteps) second() meteredSteps {
	return meteredSteps{before: inSequence(s.before, s.run), run: s.after}
}

func countAck(u *countedUser) meteredSteps    { return countDelivery(u).second() }
func countJobAck(u *countedUser) meteredSteps { return countJob(u).second() }
func countUnlock(u *countedUser) meteredSteps { return countLock(u).second() }

func (u *countedUser) bucket() *client.Bucket {
	c := u.native()
	require.NoError(u.t, errorOf(c.Admin().CreateBucket(u.ctx, u.name, client.BucketSpec{Partitions: 1})))
	kv, err := c.Bucket(u.ctx, u.name)
	require.NoError(u.t, err)
	return kv
}

func countPut(u *countedUser) meteredSteps {
	kv := u.bucket()
	return meteredSteps{run: func() error { return errorOf(kv.Put(u.ctx, "k", countedRecord.Value)) }}
}

func countGet(u *countedUser) meteredSteps {
	kv := u.bucket()
	require.NoError(u.t, errorOf(kv.Put(u.ctx, "k", countedRecord.Value)))
	return meteredSteps{run: func() error { return errorOf(kv.Get(u.ctx, "k")) }}
}

func countSwap(u *countedUser) meteredSteps {
	kv := u.bucket()
	revision, err := kv.Put(u.ctx, "k", nil)
	require.NoError(u.t, err)
	return meteredSteps{run: func() (err error) {
		revision, err = kv.Update(u.ctx, "k", countedRecord.Value, revision)
		return err
	}}
}

func countLock(u *countedUser) meteredSteps {
	s, err := u.bucket().NewSession()
	require.NoError(u.t, err)
	var l *client.Lock
	return meteredSteps{
		run:   func() (err error) { l, err = s.Lock(u.ctx, "k"); return err },
		after: func() error { return l.Unlock(u.ctx) },
	}
}

func countHandOver(u *countedUser) meteredSteps {
	s, err := u.bucket().NewSession()
	require.NoError(u.t, err)
	var first, next *client.Lock
	lock, locked := inBackground(func() (err error) { next, err = s.Lock(u.ctx, "k"); return err })
	return meteredSteps{
		before: inSequence(func() (err error) { first, err = s.Lock(u.ctx, "k"); return err }, lock),
		run:    inSequence(func() error { return first.Unlock(u.ctx) }, locked),
		after:  func() error { return next.Unlock(u.ctx) },
	}
}

func countPrivateLock(u *countedUser) meteredSteps {
	kv := u.bucket()
	var l *client.Lock
	return meteredSteps{run: inSequence(
		func() (err error) { l, err = kv.Lock(u.ctx, "k"); return err },
		func() error { return l.Unlock(u.ctx) })}
}

// countTransaction writes to two partitions with different leaders.
func countTransaction(u *countedUser) meteredSteps {
	u.createTopic(u.name)
	u.createTopic("remote-" + u.name)
	c := u.native()
	return meteredSteps{run: func() error {
		return c.Transact(u.ctx, func(tx *client.Transaction) error {
			return errors.Join(tx.Publish(u.name, countedRecord), tx.Publish("remote-"+u.name, countedRecord))
		})
	}}
}

// countProcessing acknowledges a message, writes a key and publishes a result.
func countProcessing(u *countedUser) meteredSteps {
	publish, c, results := u.publisher(), u.native(), "remote-"+u.name
	u.createTopic(results)
	require.NoError(u.t, errorOf(c.Admin().CreateBucket(u.ctx, u.name+"-state", client.BucketSpec{Partitions: 1})))
	kv, err := c.Bucket(u.ctx, u.name+"-state")
	require.NoError(u.t, err)
	sub, err := c.Subscribe(u.ctx, u.name, "s", client.StartAt(client.Earliest()))
	require.NoError(u.t, err)
	var m *client.Message
	return meteredSteps{
		before: inSequence(publish, func() (err error) { m, err = sub.Receive(u.ctx); return err }),
		run: func() error {
			return c.Transact(u.ctx, func(tx *client.Transaction) error {
				return errors.Join(tx.Ack(m), tx.Put(kv, "k", m.Value), tx.Publish(results, countedRecord))
			})
		},
	}
}

// kafka creates the topic, and returns a client and a function that publishes with it.
func (u *countedUser) kafka(opts ...kgo.Opt) (*kgo.Client, func() error) {
	u.createTopic(u.name)
	cl, err := kafkaClient(append(opts, kgo.SeedBrokers(u.any().KafkaAddr()), kgo.ProducerLinger(0))...)
	require.NoError(u.t, err)
	u.closers = append(u.closers, cl.Close)
	return cl, func() error {
		return cl.ProduceSync(u.ctx, &kgo.Record{Topic: u.name, Value: countedRecord.Value}).FirstErr()
	}
}

func countKafkaProduce(u *countedUser) meteredSteps {
	_, produce := u.kafka()
	return meteredSteps{run: produce}
}

func countKafkaCommit(u *countedUser) meteredSteps {
	cl, produce := u.kafka(kgo.ConsumerGroup(u.name), kgo.ConsumeTopics(u.name), kgo.DisableAutoCommit())
	return meteredSteps{
		before: inSequence(produce, func() error { return cl.PollFetches(u.ctx).Err() }),
		run:    func() error { return cl.CommitUncommittedOffsets(u.ctx) },
	}
}

// countKafkaTransactions runs transactions back to back, so that each meets the end of the one before.
func countKafkaTransactions(n int) func(*countedUser) meteredSteps {
	return func(u *countedUser) meteredSteps {
		one := countKafkaTransaction(u, n)
		return meteredSteps{before: one.before, run: inSequence(slices.Repeat([]func() error{one.run}, n)...)}
	}
}

// countKafkaTransaction publishes a result, and commits it together with the offset of its input.
func countKafkaTransaction(u *countedUser, inputs int) meteredSteps {
	source, _ := u.kafka(kgo.ManualFlushing())
	results := u.name + "-results"
	u.createTopic(results)
	s, err := kgo.NewGroupTransactSession(kgo.Dialer(host.Network.DialContext), kgo.SeedBrokers(u.any().KafkaAddr()),
		kgo.ProducerLinger(0), kgo.TransactionalID(u.name), kgo.ConsumerGroup(u.name), kgo.ConsumeTopics(u.name),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	require.NoError(u.t, err)
	u.closers = append(u.closers, s.Close)
	return meteredSteps{
		before: func() error { // One batch has all inputs, so no transaction waits for a fetch.
			for range inputs {
				source.Produce(u.ctx, &kgo.Record{Topic: u.name, Value: countedRecord.Value}, nil)
			}
			return source.Flush(u.ctx)
		},
		run: inSequence(func() error { return s.PollRecords(u.ctx, 1).Err() }, s.Begin, func() error {
			return s.ProduceSync(u.ctx, &kgo.Record{Topic: results, Value: countedRecord.Value}).FirstErr()
		}, func() error {
			committed, err := s.End(u.ctx, kgo.TryCommit)
			if err == nil && !committed {
				return errors.New("the transaction was aborted")
			}
			return err
		}),
	}
}

// device connects an MQTT client with a persistent session.
func (u *countedUser) device(role string) *mqtttest.Client {
	conn, err := dialTCP(u.any().MQTTAddrs().TCP)
	require.NoError(u.t, err)
	u.closers = append(u.closers, func() { conn.Close() })
	c := mqtttest.New(u.t, conn, packet.V5)
	c.Connect(packet.Login{ClientID: []byte(u.name + role)}, packet.Property{ID: packet.SessionExpiry, Number: 3600})
	return c
}

func countMQTTPublish(qos uint8) func(*countedUser) meteredSteps {
	return func(u *countedUser) meteredSteps {
		c, message := u.device("sender"), mqtttest.Message(u.name, "", qos)
		message.Payload = countedRecord.Value
		return meteredSteps{run: func() error { c.Publish(message); return nil }}
	}
}

func countMQTTDelivery(qos uint8) func(*countedUser) meteredSteps {
	return func(u *countedUser) meteredSteps {
		sender, receiver := u.device("sender"), u.device("receiver")
		message := mqtttest.Message(u.name, "", qos)
		message.Payload = countedRecord.Value
		receiver.Subscribe(u.name, qos)
		var received packet.Packet
		return meteredSteps{
			run: func() error {
				sender.Send(message)
				received = receiver.Expect(packet.Publish, packet.Success)
				return nil
			},
			after: func() error {
				if receiver.Acknowledge(received); sender.Next().Type == packet.PubRec {
					sender.Send(packet.Packet{Type: packet.PubRel, ID: message.ID})
					sender.Expect(packet.PubComp, packet.Success)
				}
				return nil
			},
		}
	}
}
