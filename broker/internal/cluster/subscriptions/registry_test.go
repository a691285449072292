package subscriptions

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	jobs protocol.TopicID = 1
	name                  = "work"
)

var (
	leased  = &wire.Policy{LeaseMillis: 5000, DeadLetterTo: "dead"}
	limited = &wire.Policy{MaxAttempts: 3}
)

// world has real metadata and two registries, which lead the even and the odd partitions. The topic starts with two.
type world struct {
	*meta.Service
	t          *testing.T
	partitions [4]*consumetest.Partition
	brokers    [2]*Registry
	writes     atomic.Int32
	leaderless atomic.Bool
	stale      atomic.Pointer[meta.Image] // what brokers see until one of them synchronises
}

type node struct{ w *world }

func (n node) Propose(_ context.Context, cmd []byte) ([]byte, error) {
	n.w.writes.Add(1)
	answer, _, err := n.w.Machine().Apply(cmd)
	return answer, err
}

func (n node) Leader() protocol.BrokerID {
	if n.w.leaderless.Load() {
		return 0
	}
	return 1
}

func (n node) Barrier(context.Context) error {
	if n.w.leaderless.Load() {
		return meta.ErrNotProposed
	}
	n.w.stale.Store(nil)
	return nil
}

func (w *world) Image() *meta.Image {
	if im := w.stale.Load(); im != nil {
		return im
	}
	return w.Service.Image()
}

func simulate(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t}
		w.Service = meta.New(meta.Config{Self: 1, Node: node{w}})
		require.NoError(t, w.RegisterBroker(t.Context(), meta.Broker{
			ID: 1, Listen: "a:1", Admin: "a:2", RaftAddr: "a:3", DirID: meta.DirID{1}, Founder: true,
		}))
		_, err := w.RaiseLevel(t.Context(), meta.LevelSafeguards, []meta.SupportedLevels{{Broker: 1, Levels: meta.Understood()}})
		require.NoError(t, err)
		_, err = w.CreateTopic(t.Context(), wire.CreateTopic{Name: "jobs", Partitions: 2, Replicas: 1})
		require.NoError(t, err)
		for i := range w.partitions {
			w.partitions[i] = consumetest.New()
			w.partitions[i].SetVersion(state.VersionSafeguards, 1)
		}
		for i := range w.brokers {
			w.brokers[i] = New(Config{
				Store: w, Log: slog.New(slog.DiscardHandler),
				Led: func(tp protocol.TopicPartition) (Partition, bool) {
					return w.partitions[tp.Partition], int(tp.Partition)%2 == i
				},
				Share: func(_ context.Context, tp protocol.TopicPartition, _ string, policy *wire.Policy) error {
					w.share(int(tp.Partition), policy)
					return nil
				},
			})
			go w.brokers[i].Run(t.Context())
		}
		w.settle()
		test(t, w)
	})
}

// settle lets simulated time pass until the background work is done.
func (w *world) settle() {
	time.Sleep(time.Minute)
	synctest.Wait()
}

func (w *world) do(partition int, op state.Op) {
	_, err := w.partitions[partition].Do(w.t.Context(), op)
	assert.NoError(w.t, err)
}

func (w *world) share(partition int, policy *wire.Policy) {
	var encoded []byte
	if policy != nil {
		encoded = policy.Append(nil)
	}
	w.do(partition, state.QueueOpen(name, 0, encoded))
}

// begin opens a shared subscription as a worker does.
func (w *world) begin() {
	for i, r := range w.brokers {
		w.share(i, leased)
		r.Register(w.t.Context(), jobs, name, true, leased)
	}
	w.settle()
}

func (w *world) grow() {
	_, err := w.AlterTopic(w.t.Context(), wire.AlterTopic{Name: "jobs", Partitions: new(uint32(4))})
	require.NoError(w.t, err)
	w.settle()
}

// alter changes the record and then the cursors of one broker, as a request does.
func (w *world) alter(broker int, change func(*Registry, context.Context, protocol.TopicID, string) error, op state.Op) {
	unlock, err := w.brokers[broker].Lock(w.t.Context(), jobs, name)
	require.NoError(w.t, err)
	require.NoError(w.t, change(w.brokers[broker], w.t.Context(), jobs, name))
	for i := broker; i < len(w.partitions); i += 2 {
		if _, ok := w.partitions[i].Cursor(name); ok {
			w.do(i, op)
		}
	}
	unlock()
	w.settle()
}

func (w *world) wantEverywhere(shared bool, policy *wire.Policy) {
	w.t.Helper()
	for i, p := range w.partitions {
		c, ok := p.Cursor(name)
		require.True(w.t, ok, "partition %d", i)
		require.Equal(w.t, shared, c.Shared, "partition %d", i)
		require.Equal(w.t, policy, decodePolicy(c.Policy), "partition %d", i)
	}
}

func TestUpgradeAdoptsThePolicy(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.share(0, nil)
		w.share(1, leased)
		require.Empty(t, w.Image().Subscriptions(jobs))
		for _, b := range w.brokers { // as when they begin to lead
			b.Check(jobs)
		}
		w.settle()
		w.grow()
		w.wantEverywhere(true, leased)
	})
}

func TestOnlyChangesAreWritten(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.begin()
		w.grow()
		for writes, policy := range []*wire.Policy{leased, limited} {
			w.writes.Store(0)
			var wg sync.WaitGroup
			for range 200 {
				wg.Go(func() {
					_, err := w.brokers[0].SetPolicy(t.Context(), jobs, name, policy)
					assert.NoError(t, err)
					w.brokers[0].Register(t.Context(), jobs, name, true, nil)
				})
			}
			wg.Wait()
			w.settle()
			require.EqualValues(t, writes, w.writes.Load())
			w.wantEverywhere(true, policy)
		}
	})
}

func TestWithoutAMetadataLeader(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.begin()
		w.leaderless.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := w.brokers[0].SetPolicy(ctx, jobs, name, &wire.Policy{LeaseMillis: 5000, DeadLetterTo: "dead", Author: "other"})
		require.NoError(t, err)
		w.do(0, state.CursorOpen("new", 0))
		w.brokers[0].Register(ctx, jobs, "new", false, nil)
		require.NoError(t, ctx.Err(), "neither call waits")
		_, err = w.brokers[0].SetPolicy(ctx, jobs, name, limited)
		require.ErrorIs(t, err, protocol.ErrUnavailable)

		w.leaderless.Store(false)
		w.settle()
		require.Len(t, w.Image().Subscriptions(jobs), 2)
	})
}

func TestUnshareAndDelete(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.begin()
		for i := range w.brokers {
			w.alter(i, (*Registry).Unshare, state.QueueClose(name))
		}
		w.grow()
		w.wantEverywhere(false, nil)

		before := w.Image()
		w.alter(0, (*Registry).Remove, state.CursorDelete(name))
		require.Len(t, w.Image().Subscriptions(jobs), 1, "the other broker still has cursors")
		w.alter(1, (*Registry).Remove, state.CursorDelete(name))
		require.Empty(t, w.Image().Subscriptions(jobs))

		w.stale.Store(before)
		added, _ := w.brokers[0].Inherited(t.Context(), protocol.TopicPartition{Topic: jobs, Partition: 2}, name)
		require.False(t, added, "a stale copy does not decide where a new subscription starts")
		w.stale.Store(before)
		w.brokers[0].Check(jobs)
		w.settle()
		for _, p := range w.partitions {
			require.Empty(t, p.Cursors(), "a stale copy revives nothing")
		}
	})
}

func TestUnshareBeforeAddedPartitionsHaveCursors(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.begin()
		var unlock [2]func()
		for i, r := range w.brokers { // the locks stop the background work
			var err error
			unlock[i], err = r.Lock(t.Context(), jobs, name)
			require.NoError(t, err)
		}
		w.grow()
		require.NoError(t, w.brokers[0].Unshare(t.Context(), jobs, name))
		w.do(0, state.QueueClose(name))
		unlock[1]()
		w.settle()
		require.True(t, w.Image().Subscriptions(jobs)[0].Shared, "the other broker still has shared cursors")
		unlock[0]()
		w.settle()
		w.alter(1, (*Registry).Unshare, state.QueueClose(name))
		w.wantEverywhere(false, nil)
		require.False(t, w.Image().Subscriptions(jobs)[0].Shared)
	})
}

func TestAReconnectingWorkerReplacesOnlyARefusedAuthor(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.begin()
		by := func(author string) *wire.Policy { return &wire.Policy{DeadLetterTo: "dead", Author: author} }
		_, err := w.brokers[0].SetPolicy(t.Context(), jobs, name, by("deleted"))
		require.NoError(t, err)
		for _, c := range []struct {
			brought *wire.Policy
			want    string
		}{
			{&wire.Policy{DeadLetterTo: "other", Author: "ann"}, "deleted"},
			{by(""), "deleted"},
			{by("suspended"), "deleted"},
			{by("ann"), "ann"},
			{by("bob"), "ann"},
		} {
			w.brokers[0].ReplaceAuthor(t.Context(), jobs, name, c.brought, func(author string) bool { return author == "deleted" || author == "suspended" })
			w.settle()
			for _, p := range w.partitions[:2] {
				cursor, _ := p.Cursor(name)
				require.Equal(t, by(c.want), decodePolicy(cursor.Policy))
			}
		}
	})
}

func TestExtendDoesNotWaitForTheNextPass(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.begin()
		w.brokers[0].Check(jobs)
		synctest.Wait() // the registry now pauses between two passes
		_, err := w.AlterTopic(t.Context(), wire.AlterTopic{Name: "jobs", Partitions: new(uint32(4))})
		require.NoError(t, err)
		synctest.Wait()
		_, exists := w.partitions[2].Cursor(name)
		require.False(t, exists)
		require.NoError(t, w.brokers[0].Extend(t.Context(), protocol.TopicPartition{Topic: jobs, Partition: 2}))
		c, _ := w.partitions[2].Cursor(name)
		require.True(t, c.Shared)
	})
}
