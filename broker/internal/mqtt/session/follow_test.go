package session_test

import (
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/mqtt/sessionstore"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// receiveFor is receive for a while.
func (c *conn) receiveFor(d time.Duration) (values []string) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		values = append(values, c.receive()...)
	}
	return values
}

func timeHeader(key string, after time.Duration) batch.HeaderField {
	return batch.HeaderField{Key: key, Value: strconv.AppendInt(nil, time.Now().Add(after).UnixMilli(), 10)}
}

func (w *world) deleteTopic(id protocol.TopicID) {
	w.Meta.Edit(func(topics []wire.TopicInfo) []wire.TopicInfo {
		return slices.DeleteFunc(slices.Clone(topics), func(t wire.TopicInfo) bool { return t.ID == id })
	})
}

func TestASubscriberWaitsForItsTopicAndFollowsItsReplacement(t *testing.T) {
	const deletable = 40 // the fake metadata reports it as deleted once it is missing
	for _, group := range []string{"", "g"} {
		for _, offline := range []bool{false, true} {
			t.Run(fmt.Sprint(group, offline), func(t *testing.T) {
				simulate(t, func(t *testing.T, w *world) {
					w.deleteTopic(topicID)
					w.deleteTopic(bucketID)
					a, other, before := w.start(), w.start().connect(observer), w.Meta.Metadata().Version
					c, wanted := a.connect(device), subscription("#", 1)
					wanted.Group = group
					c.subscribe(wanted)
					require.Equal(t, before, w.Meta.Metadata().Version)
					for _, id := range []protocol.TopicID{deletable, 60} {
						if offline {
							c.Close(false, 60)
						}
						w.deleteTopic(deletable)
						w.addTopic(id, "m", 2, id != deletable && group == "")
						for p := range protocol.Partition(2) {
							w.Leaders.Observe(wire.Leader{Topic: id, Partition: p, Leader: 1, Epoch: 1})
						}
						other.publish(record("k", "first"), 0)
						if time.Sleep(5 * time.Second); offline {
							c = a.connect(device)
						}
						require.Equal(t, []string{"first"}, c.receiveFor(2*time.Second))
						require.Empty(t, c.evicted)
					}
				})
			})
		}
	}
}

func TestABacklogKeepsItsOrderAcrossAddedPartitions(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, other := w.start(), w.start().connect(observer)
		c := a.connect(device)
		c.subscribe(subscription("#", 1))
		c.Close(false, 60)
		var want []string
		for n := protocol.Partition(3); n < 6; n++ {
			for key := range 100 { // more than the session's queues hold
				want = append(want, fmt.Sprint(n, "-", key))
				other.publish(record(fmt.Sprint(key), want[len(want)-1]), 0)
				time.Sleep(time.Millisecond)
			}
			w.Host(protocol.TopicPartition{Topic: topicID, Partition: n}, backendtest.NewPartition(t))
			w.Meta.Edit(func(topics []wire.TopicInfo) []wire.TopicInfo {
				topics = slices.Clone(topics)
				grown := backend.FindTopic(topics, "m")
				grown.Partitions = append(slices.Clip(grown.Partitions), wire.PartitionInfo{Partition: n})
				return topics
			})
		}
		a.connect(device).Close(false, 60) // the stored session has all partitions now
		c = a.connect(device)
		require.Equal(t, want, c.receiveFor(20*time.Second))
		w.partition(topicID, (protocol.PartitionerFNV1a.Partition([]byte("k"), 6)+1)%6).Lose()
		other.publish(record("k", "independent again"), 0)
		require.Equal(t, []string{"independent again"}, c.receive())
	})
}

func TestScheduledMessagesArriveOnTimeAndHoldNothingBack(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, other := w.start(), w.start().connect(observer)
		c := a.connect(device)
		c.subscribe(subscription("#", 1))
		want := make([]string, 2500) // more than twice what a session lists
		for i := range want {
			n := i * 7 % len(want)
			want[n] = fmt.Sprint(n)
			other.publish(record(want[n], want[n], timeHeader(attr.DeliverAt, 10*time.Second+time.Duration(n)*time.Millisecond)), 0)
		}
		other.publish(record("0", "now"), 0)
		require.Equal(t, []string{"now"}, c.receiveFor(9900*time.Millisecond))
		c.Close(false, 60)
		c = w.start().connect(device)
		require.Equal(t, want, c.receiveFor(3*time.Second))
		c.Close(false, 60)
		require.Empty(t, a.connect(device).receiveFor(time.Second))
	})
}

func TestAnExpiredMessageIsNotSentAgain(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a := w.start()
		c := a.connect(device)
		c.subscribe(subscription("#", 1))
		c.publish(record("k", "unlock", timeHeader(attr.ExpiresAt, time.Second)), 0)
		c.publish(record("k", "lock"), 0)
		require.Len(t, c.take(nil), 2)
		c.Close(false, 60)
		time.Sleep(2 * time.Second)
		require.Equal(t, []string{"lock"}, a.connect(device).receive())
	})
}

func TestAHubWithTenThousandSubscriptions(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, other := w.start(), w.start().connect(observer)
		var wanted []backend.Subscription
		for i := range 10_000 {
			if wanted = append(wanted, subscription(fmt.Sprint("home/", i), 2)); i%100 == 0 {
				other.publish(record(wanted[i].Name, "retained", retained), 0)
			}
		}
		var reads, saved atomic.Int64
		w.served.Store(new(func(req *wire.Request) {
			if req.ReadPartition != nil {
				reads.Add(1)
			} else if req.UpdateSessions != nil {
				saved.Add(int64(len(req.Append(nil))))
			}
		}))
		c := a.connect(device)
		for packet := range slices.Chunk(wanted, 500) {
			c.subscribe(packet...)
		}
		require.Len(t, c.receiveFor(time.Second), 100)
		require.Less(t, reads.Load(), int64(300))
		saved.Store(0)
		for range 500 {
			other.publish(record("home/1", "state"), 0)
			require.Len(t, c.receive(), 1)
		}
		require.Less(t, saved.Load(), int64(2<<20), "a complete state has about 400 KB")

		c.subscribe(subscription("late", 1))
		_, err := c.Unsubscribe(t.Context(), []string{"home/2"})
		require.NoError(t, err)
		a.dead.Store(true)
		coordinator := w.partition(backendtest.SessionsTopicID, int(sessionstore.PartitionOf(device.ID)))
		coordinator.Lose()
		coordinator.Lead()
		for _, key := range []string{"home/2", "home/9999", "late"} {
			other.publish(record(key, key), 0)
		}
		require.ElementsMatch(t, []string{"home/9999", "late"}, w.start().connect(device).receive())
	})
}

func TestAGroupKeepsTheFirstMessagesOfItsTopicForOfflineMembers(t *testing.T) {
	for ending, want := range map[string][]string{"offline": {"first"}, "unsubscribed": nil, "expired": nil} {
		t.Run(ending, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				w.deleteTopic(topicID)
				early, late, wanted := w.start().connect(device), w.start().connect(observer), subscription("#", 1)
				wanted.Group = "g"
				switch early.subscribe(wanted); ending {
				case "offline":
					early.Close(false, 60)
				case "expired":
					early.Close(false, 1)
				default:
					_, err := early.Unsubscribe(t.Context(), []string{"#"})
					require.NoError(t, err)
				}
				w.addTopic(60, "m", 1, false)
				w.Leaders.Observe(wire.Leader{Topic: 60, Leader: 1, Epoch: 1})
				late.publish(record("k", "first"), 0)
				time.Sleep(20 * time.Second)
				late.subscribe(wanted)
				require.Equal(t, want, late.receiveFor(2*time.Second))
			})
		})
	}
}

func TestOnlyAStoredMessageDeletesTheRetainedValueOfFormerRules(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.addTopic(60, "new", 1, false)
		w.addTopic(61, "new.retained", 1, true)
		c := w.start().connect(device)
		c.publish(record("k", "old", retained), 0)
		replace := func() error {
			done, former := make(chan error, 1), []backend.Location{{Topic: "m", Key: []byte("k")}}
			require.NoError(t, c.PublishReplacing(t.Context(), "new", record("k", "new", retained), 0, former, func(err error) { done <- err }))
			err := <-done
			c.subscribe(subscription("#", 1))
			return err
		}
		w.full.Store(&protocol.TopicPartition{Topic: 60})
		require.Error(t, replace())
		require.Equal(t, []string{"old"}, c.receiveFor(time.Second))
		w.full.Store(nil)
		require.NoError(t, replace())
		require.Empty(t, c.receiveFor(time.Second))
	})
}

// patterns is a mapping that gives every subscription a target for each of its characters.
type patterns string

func (patterns) Settled() int64 { return time.Now().UnixMilli() + 1 }

func (p patterns) Targets(string) (targets []backend.SubscriptionTarget) {
	for _, key := range p {
		targets = append(targets, backend.SubscriptionTarget{Topic: "m", Pattern: string(key)})
	}
	return targets
}

func TestNewRulesKeepTheScheduledMessagesThatAreLeftToTheLog(t *testing.T) {
	for _, offline := range []time.Duration{0, time.Second, 40 * time.Second} {
		t.Run(offline.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				w.mapping.Store(patterns("a"))
				a := w.start()
				c := a.connect(device)
				c.publish(record("a", "before the subscription", timeHeader(attr.DeliverAt, 35*time.Second)), 0)
				c.subscribe(subscription("any", 1))
				want := make([]string, 1100) // more than a session lists
				for i := range want {
					want[i] = strconv.Itoa(i)
					c.publish(record("a", want[i], timeHeader(attr.DeliverAt, 30*time.Second)), 0)
				}
				require.Empty(t, c.receiveFor(time.Second))

				for _, rules := range []patterns{"ab", "abc"} {
					w.mapping.Store(rules)
					c.subscribe() // This makes the session notice the rules.
				}
				if offline > 0 {
					c.Close(false, 60)
					time.Sleep(offline)
					c = a.connect(device)
				}
				require.Equal(t, want, c.receiveFor(40*time.Second))
			})
		})
	}
}

// patternsOf is a mapping that gives one subscription the targets of its patterns, and every other one its own name.
type patternsOf struct {
	name string
	patterns
}

func (p patternsOf) Targets(name string) []backend.SubscriptionTarget {
	if name != p.name {
		return patterns(name).Targets(name)
	}
	return p.patterns.Targets(name)
}

func TestNewRulesGiveNoSubscriptionAScheduledMessageFromBeforeItsStart(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.mapping.Store(patternsOf{"a", "a"})
		a := w.start()
		c := a.connect(device)
		c.subscribe(subscription("a", 1))
		time.Sleep(time.Second)
		// These two keys share a partition, and "a" is in another.
		c.publish(record("d", "for the new target", timeHeader(attr.DeliverAt, 36*time.Second)), 0)
		c.publish(record("e", "before its subscription", timeHeader(attr.DeliverAt, 35*time.Second)), 0)
		require.Empty(t, c.receiveFor(time.Second))
		c.subscribe(subscription("e", 1))
		c.Close(false, 60)

		c = a.connect(device)
		want := make([]string, 1100) // more than a session lists
		for i := range want {
			want[i] = strconv.Itoa(i)
			c.publish(record("a", want[i], timeHeader(attr.DeliverAt, 30*time.Second)), 0)
		}
		require.Empty(t, c.receiveFor(time.Second))
		c.Close(false, 60)
		w.mapping.Store(patternsOf{"a", "ad"})
		time.Sleep(40 * time.Second)
		require.ElementsMatch(t, append(want, "for the new target"), a.connect(device).receiveFor(5*time.Second))
	})
}
