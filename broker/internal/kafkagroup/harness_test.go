package kafkagroup

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	name          = "g"
	testSession   = 10 * time.Second
	testRebalance = time.Minute
)

// testTimeouts differ from the defaults.
var testTimeouts = Timeouts{
	MinSession: 2 * time.Second, MaxSession: time.Hour, InitialDelay: 100 * time.Millisecond, Retention: 24 * time.Hour,
	ConsumerSession: testSession,
}

// partition stores the group "g".
type partition struct {
	*consumetest.Partition
	cutOff atomic.Bool // it believes that it leads, but no majority agrees
}

func (p *partition) ReadIndex(context.Context) error {
	if p.cutOff.Load() {
		return protocol.ErrNotLeader
	}
	return nil
}

type world struct {
	*testing.T
	*Coordinator
	part    *partition
	deleted atomic.Uint64 // the ID of a topic

	metadata atomic.Pointer[wire.Metadata]
}

const poolBytes = 32 << 20

// simulate runs a test in simulated time. Topic 1 is named "a", topic 2 "b", and so on.
func simulate(t *testing.T, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, part: &partition{Partition: consumetest.NewCompacted(keyindex.Config{})}}
		w.part.SetVersion(state.VersionSafeguards, time.Now().UnixMilli())
		pools := budget.Set{KafkaGroups: budget.NewPool("", "", poolBytes), CoordinatorWrites: budget.NewPool("", "", poolBytes)}
		defer func() { require.Zero(t, pools.KafkaGroups.Usage().Used+pools.CoordinatorWrites.Usage().Used) }()
		w.Coordinator = New(Config{
			Budgets: pools,
			Now:     time.Now, Log: slog.New(slog.DiscardHandler), Timeouts: testTimeouts,
			Partition: func(p protocol.Partition) (Partition, bool) { return w.part, p == grouprecord.PartitionOf(name) },
			Metadata:  func() catalog.Catalog { return catalog.Of(w.metadata.Load()) },
			TopicName: func(id protocol.TopicID) string {
				if uint64(id) == w.deleted.Load() {
					return ""
				}
				return string(rune('a' + id - 1))
			},
		})
		defer w.Close()
		test(w)
	})
}

// failover leaves the next leader nothing but what is committed.
func (w *world) failover() {
	synctest.Wait()
	w.part.Lose()
	synctest.Wait()
	w.part.Lead()
}

func (w *world) describe() Description {
	w.Helper()
	d, err := w.Describe(w.Context(), Caller{}, name)
	require.NoError(w, err)
	return d
}

func (w *world) want(s grouprecord.State, generation int32, members int) {
	w.Helper()
	d := w.describe()
	require.Equal(w, []any{s, generation, members}, []any{d.State, d.Generation, len(d.Members)})
}

// call is a request that may be waiting.
type call[T any] struct {
	w      *world
	done   chan struct{}
	result T
	err    error
}

// begin returns once the request has been answered or waits.
func begin[T any](w *world, f func() (T, error)) *call[T] {
	c := &call[T]{w: w, done: make(chan struct{})}
	go func() {
		defer close(c.done)
		c.result, c.err = f()
	}()
	synctest.Wait()
	return c
}

func (c *call[T]) ok() T {
	c.w.Helper()
	c.fails(nil)
	return c.result
}

func (c *call[T]) fails(want error) {
	c.w.Helper()
	<-c.done
	require.ErrorIs(c.w, c.err, want)
}

func (c *call[T]) waits() bool { synctest.Wait(); return !wait.IsClosed(c.done) }

// client is a member that remembers its ID and generation.
type client struct {
	w *world
	JoinRequest
	generation int32
}

func (w *world) client(instance string, protocols ...string) *client {
	c := &client{w: w, JoinRequest: JoinRequest{Group: name, ProtocolType: ConsumerProtocol, Member: grouprecord.Member{
		InstanceID: instance, ClientID: "test", Topics: []string{"a"},
		SessionMillis: int32(testSession.Milliseconds()), RebalanceMillis: int32(testRebalance.Milliseconds()),
	}}}
	if protocols == nil {
		protocols = []string{"range"}
	}
	for _, p := range protocols {
		c.Member.Protocols = append(c.Member.Protocols, grouprecord.Protocol{Name: p, Metadata: []byte(p)})
	}
	return c
}

func (c *client) id() Identity { return Identity{c.Member.ID, c.Member.InstanceID} }

func (c *client) join() *call[JoinResult] {
	return begin(c.w, func() (JoinResult, error) {
		r, err := c.w.Join(c.w.Context(), Caller{}, c.JoinRequest)
		if r.MemberID != "" {
			c.Member.ID, c.generation = r.MemberID, r.Generation
		}
		return r, err
	})
}

// sync assigns to each of the given members its own ID.
func (c *client) sync(members ...*client) *call[SyncResult] {
	r := SyncRequest{Group: name, Identity: c.id(), Generation: c.generation, Assignments: map[string][]byte{}}
	for _, m := range members {
		r.Assignments[m.Member.ID] = []byte(m.Member.ID)
	}
	return begin(c.w, func() (SyncResult, error) { return c.w.Sync(c.w.Context(), Caller{}, r) })
}

func (c *client) heartbeat() error {
	return c.w.Heartbeat(c.w.Context(), Caller{}, name, c.id(), c.generation)
}

// beat keeps the session alive for a while.
func (c *client) beat(d time.Duration) {
	for range d / time.Second {
		_ = c.heartbeat()
		time.Sleep(time.Second)
	}
	synctest.Wait()
}

func (c *client) leave() error {
	each, err := c.w.Leave(c.w.Context(), Caller{}, name, []Identity{c.id()})
	require.NoError(c.w, err)
	return each[0]
}

func (c *client) commit(offsets ...Offset) error {
	return c.w.Commit(c.w.Context(), Caller{}, CommitRequest{Group: c.Group, Identity: c.id(), Generation: c.generation, Offsets: offsets})
}

// outsider commits without being a member.
func (w *world) outsider(group string) *client {
	return &client{w: w, JoinRequest: JoinRequest{Group: group}, generation: -1}
}

// settle takes all clients through a rebalance. The first must be the oldest member.
func (w *world) settle(all ...*client) {
	w.Helper()
	var joins []*call[JoinResult]
	for _, c := range all {
		joins = append(joins, c.join())
	}
	for _, j := range joins {
		j.ok()
	}
	for _, c := range all {
		require.Equal(w, c.Member.ID, string(c.sync(all...).ok().Assignment))
	}
}

func at(topic protocol.TopicID, offset int64) Offset {
	return Offset{protocol.TopicPartition{Topic: topic}, grouprecord.Offset{Offset: offset}}
}

// committed returns the offsets of "g" by the name of their topic.
func (w *world) committed() map[string]int64 {
	w.Helper()
	found, err := w.Offsets(w.Context(), Caller{}, name, nil)
	require.NoError(w, err)
	all := map[string]int64{}
	for _, o := range found {
		all[o.Topic] = o.Offset.Offset
	}
	return all
}
