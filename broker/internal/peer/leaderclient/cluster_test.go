package leaderclient_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/listener/native"
	"github.com/trunkline/trunkline/broker/internal/peer/leaderclient"
	"github.com/trunkline/trunkline/broker/internal/peer/relay"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// partition is one log that all brokers share, as if each had a replica that never lags: leading moves, the log stays.
type partition struct {
	*consumetest.Partition
	leader atomic.Uint64 // broker
	lose   atomic.Int32  // so many answers to appends are lost
	opened atomic.Int32  // calls of OpenProducer
}

// replica is the partition as one broker sees it.
type replica struct {
	*partition
	self protocol.BrokerID
}

func (r replica) refusal() error {
	if protocol.BrokerID(r.leader.Load()) != r.self {
		return protocol.Errorf(protocol.CodeNotLeader, "broker %d does not lead", r.self)
	}
	return nil
}

func (r replica) Append(_ context.Context, b []byte, done func(routing.Ack)) error {
	if err := r.refusal(); err != nil {
		return err
	}
	base, twice, err := r.Put(b)
	a := routing.Ack{Offset: base, Epoch: r.Epoch(), Duplicate: twice}
	if err != nil {
		a.Err = routing.AsError(err)
	} else if r.lose.Add(-1) >= 0 {
		a.Err = protocol.Errorf(protocol.CodeOutcomeUnknown, "the answer is lost")
	}
	done(a)
	return nil
}

func (r replica) ResumeProducer(ctx context.Context, id protocol.ProducerID, e protocol.ProducerEpoch, _ protocol.Epoch) (protocol.Sequence, protocol.Epoch, error) {
	return r.OpenProducer(ctx, id, e)
}

func (r replica) OpenProducer(ctx context.Context, id protocol.ProducerID, e protocol.ProducerEpoch) (protocol.Sequence, protocol.Epoch, error) {
	r.opened.Add(1)
	if err := r.refusal(); err != nil {
		return 0, 0, err
	}
	got, err := r.Do(ctx, state.ProducerOpen(id, e))
	return protocol.Sequence(got.A), r.Epoch(), err
}

func (r replica) State() wire.PartitionState { return wire.PartitionState{} }

func (r replica) ReadIndex(context.Context) error { return r.refusal() }

// fakeMeta is the metadata: all brokers have the same.
type fakeMeta struct {
	routing.Meta // what is not used here
	mu           sync.Mutex
	topics       []wire.TopicInfo // by name
}

func (m *fakeMeta) Metadata() catalog.Catalog {
	m.mu.Lock()
	defer m.mu.Unlock()
	return catalog.Of(&wire.Metadata{Topics: slices.Clone(m.topics)})
}

func (m *fakeMeta) Topic(id protocol.TopicID) (wire.TopicInfo, bool) {
	for t := range m.Metadata().Topics() {
		if t.ID == id {
			return *t, true
		}
	}
	return wire.TopicInfo{}, false
}

func (m *fakeMeta) Deleted(id protocol.TopicID) bool {
	_, known := m.Topic(id)
	return !known && id <= 2
}

func (m *fakeMeta) Generation() uint32 { return 0 }

func (m *fakeMeta) ProducerLost(protocol.ProducerID) bool { return false }

func (m *fakeMeta) Changed() <-chan struct{} { return nil }

func (m *fakeMeta) Access() *access.State { return nobody }

var nobody = &access.State{}

func (m *fakeMeta) delete() {
	m.mu.Lock()
	m.topics = nil
	m.mu.Unlock()
}

// cluster is brokers with real sessions, relays and leader clients around partitions in memory.
type cluster struct {
	t          *testing.T
	meta       *fakeMeta
	partitions map[protocol.TopicPartition]*partition
	brokers    map[protocol.BrokerID]*broker
	log        bytes.Buffer // of the leader clients

	mu    sync.Mutex
	epoch protocol.Epoch // newest that was announced; guarded by mu
}

type broker struct {
	*leaderclient.Client
	id      protocol.BrokerID
	leaders *meta.Leaders
	relay   *relay.Relay
	backend *backend.Backend
	server  *native.Server
	served  chan struct{}
	dead    atomic.Bool
}

// tps are the partitions of topic "letters".
var tps = []protocol.TopicPartition{{Topic: 2}, {Topic: 2, Partition: 1}, {Topic: 2, Partition: 2}}

func newCluster(t *testing.T, tokens map[protocol.BrokerID][][]byte) *cluster {
	c := &cluster{t: t, meta: &fakeMeta{}, partitions: map[protocol.TopicPartition]*partition{}, brokers: map[protocol.BrokerID]*broker{}}
	c.meta.topics = []wire.TopicInfo{{ID: 1, Name: "calls"}, {ID: 2, Name: "letters", Partitions: make([]wire.PartitionInfo, len(tps))}}
	for _, tp := range tps {
		c.partitions[tp] = &partition{Partition: consumetest.New()}
	}
	for id := range protocol.BrokerID(3) {
		c.start(id+1, tokens[id+1])
	}
	return c
}

func (c *cluster) start(id protocol.BrokerID, tokens [][]byte) {
	b := &broker{id: id, leaders: meta.NewLeaders(), served: make(chan struct{})}
	b.relay = relay.New(relay.Config{Dial: func(_ context.Context, to protocol.BrokerID) (net.Conn, error) {
		other := c.brokers[to]
		if other == nil || other.dead.Load() {
			return nil, errors.New("nobody is there")
		}
		near, far := net.Pipe()
		go other.relay.Serve(id, far)
		return near, nil
	}})
	parts := routing.Cluster{Self: id, Meta: c.meta, Leaders: routing.FromLeaders(b.leaders), Partitions: hosted{c, id}}
	b.Client = leaderclient.New(leaderclient.Config{Cluster: parts, Relay: b.relay, Log: slog.New(slog.NewTextHandler(&c.log, nil))})
	var err error
	b.backend, err = backend.New(backend.Config{
		Cluster: parts, Peers: b.Client, Tokens: tokens,
		Membership: backendtest.Membership{}, Replication: backendtest.Replication{}, Operations: backendtest.Operations{},
	})
	require.NoError(c.t, err)
	b.server, err = native.NewServer(native.Config{API: b.backend.API(), Metadata: b.backend.MetadataView(), Relay: b.relay})
	require.NoError(c.t, err)
	go func() {
		defer close(b.served)
		_ = b.server.Serve(context.Background(), b.relay)
	}()
	c.brokers[id] = b
}

// hosted are the replicas on one broker.
type hosted struct {
	c    *cluster
	self protocol.BrokerID
}

func (h hosted) Partition(tp protocol.TopicPartition) (routing.Partition, bool) {
	p, ok := h.c.partitions[tp]
	return replica{p, h.self}, ok
}

// lead has a broker lead a partition, and tells all.
func (c *cluster) lead(tp protocol.TopicPartition, leader protocol.BrokerID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.epoch++
	c.partitions[tp].leader.Store(uint64(leader))
	for _, b := range c.brokers {
		b.leaders.Observe(tp, leader, c.epoch)
	}
}

// kill ends a broker.
func (c *cluster) kill(id protocol.BrokerID) {
	b := c.brokers[id]
	if b.dead.Swap(true) {
		return
	}
	for _, p := range c.partitions {
		p.leader.CompareAndSwap(uint64(id), 0)
	}
	_ = b.relay.Close()
	b.Close()
	b.server.Close()
	b.backend.Close()
	<-b.served
}

func (c *cluster) close() {
	for id := range c.brokers {
		c.kill(id)
	}
}

// sealed returns a batch of count records.
func sealed(t *testing.T, id protocol.ProducerID, epoch protocol.ProducerEpoch, base protocol.Sequence, count int) []byte {
	b := batch.NewBuilder(batch.None)
	for range count {
		require.NoError(t, b.Add(batch.Record{Value: []byte("ring")}))
	}
	out, err := b.Build(nil, id, epoch, base)
	require.NoError(t, err)
	return out
}

func (replica) TimeBlocks(protocol.Offset) ([]seglog.TimeBlock, error) { return nil, nil }
