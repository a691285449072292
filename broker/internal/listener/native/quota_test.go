package native

import (
	"cmp"
	"crypto/sha256"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/transport/transporttest"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// limit gives the identity acme, which manages all topics, a quota.
func (w *world) limit(q wire.Quota) {
	sum := sha256.Sum256([]byte("acme"))
	require.NoError(w.t, w.Meta.ChangeIdentity(w.t.Context(), "acme", func() (*wire.Identity, error) {
		return &wire.Identity{Name: "acme", Rules: []wire.Rule{{Role: protocol.RoleManage, Topics: "*"}}, Quota: q,
			Credentials: []wire.Credential{{Name: "one", Proof: protocol.ProofToken, Hash: sum[:]}}}, nil
	}))
	require.NoError(w.t, w.Meta.SwitchAccess(w.t.Context(), true))
}

// TestADebtOutlivesItsConnection: programs that connect for each batch are held to the rate, too.
func TestADebtOutlivesItsConnection(t *testing.T) {
	const size = 30_000 // a second's worth at once, and half a second of debt
	for name, use := range map[string]func(*world, *transporttest.Client, protocol.ProducerID){
		"publish": func(w *world, c *transporttest.Client, id protocol.ProducerID) {
			l := w.produce(c, tp1, id)
			l.batch(id, 0, 1, size)
			require.Zero(w.t, l.wantAck().Code)
		},
		"read": func(w *world, c *transporttest.Client, _ protocol.ProducerID) {
			l, _ := w.openConsume(c, &wire.ConsumeOpen{Topic: 1, CreditBytes: 1 << 20, StopAtEnd: true})
			l.skipTo(protocol.KindDeliver)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				w := newWorld(t, nil)
				w.limit(wire.Quota{BytesPerSecond: size * 2 / 3})
				_, _, err := w.Partitions[tp0].Put(consumetest.MakeBatch(1, 0, 1, size))
				require.NoError(t, err)
				began := time.Now()
				for id := range protocol.ProducerID(2) {
					c, _ := w.as("acme")
					use(w, c, 7+id)
					c.Hangup()
					require.Eventually(t, func() bool { return len(w.srv.all()) == 0 }, patience, time.Millisecond)
				}
				require.Greater(t, time.Since(began), 400*time.Millisecond)
			})
		})
	}
}

// TestARelayedClientIsNoConnection: it has one where it is connected, and may well want one to the leader.
func TestARelayedClientIsNoConnection(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newPair(t, nil)
		p.near.limit(wire.Quota{Connections: 1})
		p.far.limit(wire.Quota{Connections: 1})
		c := p.near.dial()
		p.near.lane(c).greet("acme", protocol.FeatureRelay)
		p.near.produce(c, tp3, 7)
		p.far.as("acme")
	})
}

// TestTopicsMayShrinkAboveTheQuota, which was lowered: each step helps, though no single one gets below it.
func TestTopicsMayShrinkAboveTheQuota(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.Meta.Add(wire.TopicInfo{ID: 2, Name: "big", Partitions: make([]wire.PartitionInfo, 2), Config: wire.TopicConfig{RetentionBytes: 5000}})
		w.limit(wire.Quota{Partitions: 1, StoredBytes: 1000})
		c, _ := w.as("acme")
		alter := func(r wire.AlterTopic) *wire.Error { return w.request(c, &wire.Request{AlterTopic: &r}).Error }
		require.Nil(t, alter(wire.AlterTopic{Name: "big", RetentionBytes: new(uint64(4000))}))
		require.Nil(t, alter(wire.AlterTopic{Name: "t", RetentionBytes: new(uint64(4000))}), "it had no bound")
		require.Nil(t, alter(wire.AlterTopic{Name: "t", RetentionMillis: new(uint64(1))}))
		for why, r := range map[string]wire.AlterTopic{
			"could store":        {Name: "big", RetentionBytes: new(uint64(5001))},
			"needs a size limit": {Name: "big", RetentionBytes: new(uint64(0))},
			"7 partitions":       {Name: "big", Partitions: new(uint32(3))},
		} {
			require.ErrorContains(t, alter(r).Err(), why)
		}
	})
}

// TestFootprintCountsAsStored: a partition takes more of the disk than its retention bytes.
func TestFootprintCountsAsStored(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, func(c *config) {
			c.Footprint = func(t wire.TopicConfig) float64 {
				if t.QueueRetention {
					t.RetentionBytes += 100
				}
				return float64(t.RetentionBytes + cmp.Or(t.SegmentBytes, 100))
			}
		})
		w.limit(wire.Quota{StoredBytes: 1000})
		c, _ := w.as("acme")
		create := func(partitions uint32, segment uint64) *wire.Error {
			return w.request(c, &wire.Request{CreateTopic: &wire.CreateTopic{Name: "new", Partitions: partitions, RequestID: 90,
				Config: wire.TopicConfig{RetentionBytes: 1, SegmentBytes: segment}}}).Error
		}
		require.NotNil(t, create(1, 1000))
		require.NotNil(t, create(10, 0), "the broker's size counts")
		require.Nil(t, create(9, 0))
		require.NotNil(t, w.request(c, &wire.Request{AlterTopic: &wire.AlterTopic{Name: "new", SegmentBytes: new(uint64(200))}}).Error)
		queued := w.request(c, &wire.Request{AlterTopic: &wire.AlterTopic{Name: "new", QueueRetention: new(true)}})
		require.NotNil(t, queued.Error)
		require.Contains(t, queued.Error.Message, "could store")
	})
}

func TestAThrottledConsumerGetsItsConfirmations(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.limit(wire.Quota{BytesPerSecond: 100})
		put := func(sequence protocol.Sequence) {
			_, _, err := w.Partitions[tp0].Put(consumetest.MakeBatch(1, sequence, 1, 30_000))
			require.NoError(t, err)
		}
		put(0)
		c, _ := w.as("acme")
		l := w.subscribe(c, tp0, "one")
		a := l.wantActivate()
		l.receive(0, 1)
		put(1)
		l.send(protocol.KindAck, &wire.Ack{Activation: a.Activation, Offset: 1})
		l.want(protocol.KindAckOK, new(wire.AckOK))
		w.limit(wire.Quota{})
		l.receive(1, 2)
	})
}
