package native

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/transport/transporttest"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

var (
	getKey     = wire.KeyRequest{Op: wire.KeyGet, Key: []byte("k")}
	grantLease = wire.KeyRequest{Op: wire.LeaseGrant, Lease: 1, TTLMillis: 5000}
	renewLease = wire.KeyRequest{Op: wire.LeaseRenew, Lease: 1}
)

// compact makes topic 1 a compacted one, and gives the key "k" a value of the given size in one of its partitions.
func (w *world) compact(p *backendtest.Partition, size int) {
	w.Meta.Edit(func(topics []wire.TopicInfo) []wire.TopicInfo {
		topics[0].Config.Compacted = true
		return topics
	})
	_, err := p.Do(w.t.Context(), state.KeysConfigure(keyindex.Config{}))
	require.NoError(w.t, err)
	b := batch.NewBuilder(batch.None)
	require.NoError(w.t, b.Add(batch.Record{Key: getKey.Key, Value: make([]byte, size)}))
	raw, err := b.Build(nil, 0, 0, 0)
	require.NoError(w.t, err)
	_, _, err = p.Put(raw)
	require.NoError(w.t, err)
}

func (w *world) keys(c *transporttest.Client, tp protocol.TopicPartition) *lane {
	w.t.Helper()
	l := w.lane(c)
	l.send(protocol.KindKeyOpen, &wire.KeyOpen{Topic: tp.Topic, Partition: tp.Partition})
	l.want(protocol.KindKeyOpenOK, new(wire.KeyOpenOK))
	return l
}

func (w *world) keysAs(who string) *lane {
	c := w.dial()
	w.lane(c).greet(who)
	return w.keys(c, tp0)
}

func (l *lane) call(r wire.KeyRequest) (m wire.KeyResponse) {
	l.t.Helper()
	l.send(protocol.KindKeyRequest, &r)
	l.want(protocol.KindKeyResponse, &m)
	return m
}

func TestKeyStream(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		c, _ := w.connect()
		require.Contains(t, w.open(c, protocol.KindKeyOpen, (&wire.KeyOpen{Topic: 1}).Append(nil)).Message, "topic t is not compacted")
		w.compact(w.Partitions[tp0], 10)

		l := w.keys(c, tp0)
		for range 1000 {
			l.send(protocol.KindKeyRequest, &getKey)
		}
		l.half()
		for range 1000 {
			var m wire.KeyResponse
			l.want(protocol.KindKeyResponse, &m)
			require.Len(t, m.Entries[0].Value, 10)
		}
		l.wantEnd()

		l = w.keys(c, tp0)
		l.send(protocol.KindCredit, &wire.Credit{})
		l.wantError(protocol.CodeUnexpectedFrame)

		l = w.keys(c, tp0)
		w.Leaders.Observe(wire.Leader{Topic: 1, Leader: 2, Epoch: 2})
		w.Partitions[tp0].Lose()
		require.EqualValues(t, 2, l.wantError(protocol.CodeNotLeader).Leader)
	})
}

func TestKeyStreamsAreRelayed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newPair(t, nil)
		p.near.compact(p.near.Partitions[tp0], 1)
		p.far.compact(p.led, 10)
		c := p.connect()
		l := p.near.keys(c, tp3)
		require.Len(t, l.call(getKey).Entries[0].Value, 10)
		require.Zero(t, l.call(grantLease).Code)
		e := p.near.open(c, protocol.KindKeyOpen, (&wire.KeyOpen{Topic: 1, Partition: 3, AnyReplica: true}).Append(nil))
		require.Equal(t, protocol.CodeNotLeader, e.Code, "a stream for the local replica is not relayed")
		p.cut()
		l.wantError(protocol.CodeOutcomeUnknown)
	})
}

func TestWhoMayMakeWhichKeyRequest(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var audit backendtest.AuditLog
		w := newWorld(t, func(c *config) { c.Audit = audit.Record })
		w.compact(w.Partitions[tp0], 10)
		w.Govern(backendtest.EveryRole())
		streams := map[string]*lane{}
		for _, who := range []string{"publish", "consume", "manage", "administer"} {
			streams[who] = w.keysAs(who)
		}
		for _, row := range []struct {
			who     string
			request wire.KeyRequest
			refused bool
		}{
			{"publish", getKey, true}, {"publish", wire.KeyRequest{Op: wire.KeyList}, true}, {"consume", getKey, false},
			{"consume", grantLease, true}, {"publish", grantLease, false}, {"consume", renewLease, true},
			{"manage", renewLease, true}, {"administer", renewLease, false}, {"publish", renewLease, false},
		} {
			m := streams[row.who].call(row.request)
			require.Equal(t, row.refused, m.Code == protocol.CodeForbidden, "%+v: %s", row, m.Message)
			require.Equal(t, row.refused, m.Code != 0, "%+v: %s", row, m.Message)
			audit.RequireRefusal(t, row.refused, row.who, "a key request")
		}

		w.Govern(map[string][]wire.Rule{"publish": nil, "manage": backendtest.EveryRole()["consume"]})
		streams["publish"].wantError(protocol.CodeClosing)
		synctest.Wait()
		require.Equal(t, protocol.CodeForbidden, streams["manage"].call(wire.KeyRequest{Op: wire.LeaseGrant, Lease: 2, TTLMillis: 5000}).Code)
	})
}

func TestQuotasOnKeyStreams(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.compact(w.Partitions[tp0], 10_000)
		w.limit(wire.Quota{BytesPerSecond: 10_000, RecordsPerSecond: 2})
		l, begun := w.keysAs("acme"), time.Now()
		for range 6 {
			l.call(getKey)
		}
		require.InDelta(t, 4.5, time.Since(begun).Seconds(), 1)

		var code protocol.Code
		for id := protocol.LeaseID(1); code == 0 && id < 10; id++ {
			code = l.call(wire.KeyRequest{Op: wire.LeaseGrant, Lease: id, TTLMillis: 5000}).Code
		}
		require.Equal(t, protocol.CodeOverloaded, code)
		require.Zero(t, l.call(renewLease).Code)
	})
}

func TestANewLeaderExpiresLeases(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, nil)
		p := w.Partitions[tp0]
		w.compact(p, 1)
		_, err := p.Do(t.Context(), state.LeaseGrant(keyindex.Lease{ID: 1, TTLMillis: 1000}))
		require.NoError(t, err)
		w.Leaders.Observe(wire.Leader{Topic: 1, Leader: 1, Epoch: 2})
		time.Sleep(2 * time.Second)
		require.NoError(t, p.ViewKeys(func(v *keyindex.View) error {
			require.Zero(t, v.Leases)
			return nil
		}))
	})
}

// TestAKeyStreamThatIsNotReadEnds checks that its goroutines end although a request waits for room.
func TestAKeyStreamThatIsNotReadEnds(t *testing.T) {
	simulate(t, func(t *testing.T) {
		w := newWorld(t, func(c *config) { c.Limits.WriteTimeout = time.Second })
		w.compact(w.Partitions[tp0], 100_000)
		c, _ := w.connect()
		l := w.keys(c, tp0)
		var requests []byte
		for range 10_000 {
			requests = wire.AppendFrame(requests, protocol.KindKeyRequest, &getKey)
		}
		_, _ = l.Write(requests) // the broker may stop reading
		time.Sleep(5 * time.Second)
		require.Zero(t, testutil.ToFloat64(w.srv.metrics.streams.WithLabelValues("keys")))
		require.Zero(t, w.keys(c, tp0).call(getKey).Code)
	})
}
