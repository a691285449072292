package session_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/mqtt/publisher"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// retainedValues returns what a new subscription to all keys begins with.
func (w *world) retainedValues() []string {
	c := w.start().connect(observer)
	c.subscribe(subscription("#", 1))
	return c.receive()
}

func TestAReplacedCoordinatorCannotOverwriteARetainedMessage(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		bucket := &wire.TopicInfo{ID: bucketID, Config: wire.TopicConfig{Compacted: true}, Partitions: make([]wire.PartitionInfo, 2)}
		p := publisher.New(publisher.Config{
			Appender: network{w: w, Peers: w.Config().Peers}, Now: time.Now, OnAppend: func(int, int, time.Duration) {},
			Retained: func(context.Context, protocol.TopicID) (*wire.TopicInfo, error) { return bucket, nil },
		})
		defer p.Close()
		retain := func(r *publisher.Retainer, value string) error {
			return r.Retain(t.Context(), topicID, []batch.Record{record("k", value, retained)})[0]
		}
		id := protocol.InternalProducer("test")
		old, successor := p.NewRetainer(id, 1), p.NewRetainer(id, 2)
		require.NoError(t, retain(old, "first"))
		require.NoError(t, retain(successor, "new"))
		for range 2 { // the second attempt opens the producer again
			require.ErrorIs(t, retain(old, "old"), protocol.ErrProducerFenced)
		}
		require.Equal(t, []string{"new"}, w.retainedValues())
	})
}

func TestRetainedAndOtherMessagesKeepTheirOrder(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.start().connect(device)
		for _, r := range []batch.Record{record("k", "1", retained), record("k", "2"), record("k", "3", retained), record("k", "4", retained)} {
			require.NoError(t, c.Publish(t.Context(), "m", r, 0, func(error) {}))
		}
		c.publish(record("k", "5"), 0)
		require.Equal(t, []string{"1", "2", "3", "4", "5"}, w.log())
		require.Equal(t, []string{"4"}, w.retainedValues())
	})
}

func TestMessagesAfterTheSubscriptionAreNotAlsoSentAsRetained(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, other := w.start(), w.start().connect(observer)
		other.publish(record("earlier", "0", retained), 0)
		c := a.connect(device)
		c.subscribe(subscription("#", 2))
		a.dead.Store(true) // the stored session has not sent its retained messages
		for _, value := range []string{"1", "2", "3"} {
			other.publish(record("k", value, retained), 0)
		}
		require.Equal(t, []string{"0", "1", "2", "3"}, w.start().connect(device).receive())
	})
}

func TestARetainedMessageWaitsForItsBucket(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.start().connect(device)
		for n := range 2 {
			w.partition(bucketID, n).Lose()
		}
		done := make(chan error, 1)
		require.NoError(t, c.Publish(t.Context(), "m", record("k", "v", retained), 0, func(err error) { done <- err }))
		number := sessionstore.PartitionOfTopic(topicID)
		coordinator := w.partition(backendtest.SessionsTopicID, int(number))
		time.Sleep(2 * time.Second)
		coordinator.Lose()
		coordinator.Lead()
		time.Sleep(2 * time.Second)
		require.Empty(t, done)
		for n := range 2 {
			w.partition(bucketID, n).Lead()
		}
		require.NoError(t, <-done)
		require.Equal(t, []string{"v"}, w.retainedValues())
	})
}

func TestAMessageThatIsRetainedDuringASubscriptionArrives(t *testing.T) {
	for name, earlier := range map[string][]string{"first": nil, "replacement": {"old"}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				c, other := w.start().connect(device), w.start().connect(observer)
				for _, value := range earlier {
					other.publish(record("k", value, retained), 0)
				}
				c.subscribe(subscription("other", 1)) // so that the session is reading the topic already
				w.served.Store(new(func(req *wire.Request) {
					if r := req.ReadPartition; r != nil && r.Topic == bucketID && r.MaxBytes == 0 {
						time.Sleep(time.Second)
					}
				}))
				time.AfterFunc(time.Second/2, func() { other.publish(record("k", "new", retained), 0) })
				c.subscribe(subscription("k", 1))
				require.Equal(t, []string{"new"}, c.receive())
			})
		})
	}
}

func TestAStalledBucketDelaysNoOtherSession(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		var ids []string
		for i := 0; len(ids) < 6; i++ {
			if id := fmt.Sprint("d", i); sessionstore.PartitionOf(id) == 0 {
				ids = append(ids, id)
			}
		}
		a, results := w.start(), make(chan error, len(ids))
		resume := []func(){w.partition(bucketID, 0).Hold(), w.partition(bucketID, 1).Hold()}
		for _, id := range ids {
			begun := time.Now()
			c := a.connect(backend.SessionOptions{ID: id, ExpirySeconds: 60})
			assert.Less(t, time.Since(begun), 2*time.Second, id)
			require.NoError(t, c.Publish(t.Context(), "m", record(id, id, retained), 0, func(err error) { results <- err }))
			time.Sleep(time.Second / 2)
		}
		for _, f := range resume {
			f()
		}
		for range ids {
			require.NoError(t, <-results)
		}
		require.ElementsMatch(t, ids, w.log())
	})
}

func TestAClientThatSubscribesAgainEndsWithTheRetainedValue(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, other := w.start(), w.start().connect(observer)
		c := a.connect(device)
		c.subscribe(subscription("#", 1))
		c.Close(false, 60)
		atMostOnce := batch.HeaderField{Key: attr.QoS, Value: []byte("0")}
		other.publish(record("status", "offline", retained), 0)
		other.publish(record("status", "not retained", atMostOnce), 0)
		other.publish(record("other", "", retained, atMostOnce), 0)
		other.publish(record("status", "online", retained, atMostOnce), 0)
		time.Sleep(time.Second)
		c = a.connect(device)
		c.subscribe(subscription("#", 1))
		require.Equal(t, []string{"offline", "online"}, c.receive())
	})
}

func TestRetainedAndOtherMessagesDoNotWaitForEachOthersResults(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.start().connect(device)
		var releases []func()
		for n := range 2 {
			releases = append(releases, w.partition(bucketID, n).Hold())
		}
		begun := time.Now()
		for _, r := range []batch.Record{record("k", "1", retained), record("k", "2"), record("k", "3", retained), record("k", "4")} {
			require.NoError(t, c.Publish(t.Context(), "m", r, 0, func(error) {}))
		}
		waited := time.Since(begun)
		for _, release := range releases {
			release()
		}
		c.publish(record("k", "5"), 0)
		require.Zero(t, waited)
		require.Equal(t, []string{"1", "2", "3", "4", "5"}, w.log())
	})
}
