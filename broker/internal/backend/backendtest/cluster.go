// Package backendtest provides an in-memory cluster and the access matrix, for testing the backend and its listeners.
package backendtest

import (
	"context"
	"crypto/sha256"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Cluster is what broker 1 of two sees. It has topic 1, named "t", whose partitions 0 to 2 are here and whose partition
// 3 is led by broker 2.
type Cluster struct {
	Meta       *Meta
	Leaders    *Leaders
	Partitions map[protocol.TopicPartition]*Partition // use Host to change it while streams are served

	t  testing.TB
	mu sync.Mutex // guards Partitions
}

// NewCluster returns a cluster whose partitions stop when the test ends.
func NewCluster(t testing.TB) *Cluster {
	leaders := meta.NewLeaders()
	c := &Cluster{
		t: t, Meta: &Meta{changed: make(chan struct{}), access: &access.State{}},
		Leaders:    &Leaders{routing.FromLeaders(leaders), leaders},
		Partitions: map[protocol.TopicPartition]*Partition{},
	}
	c.Meta.meta.Brokers = []wire.BrokerInfo{{ID: 1, Listen: "here", Alive: true}, {ID: 2, Listen: "there", Alive: true}}
	info := wire.TopicInfo{ID: 1, Name: "t"}
	for i := range protocol.Partition(4) {
		info.Partitions = append(info.Partitions, wire.PartitionInfo{Partition: i, Replicas: []protocol.BrokerID{1, 2}})
		if i < 3 {
			c.Partitions[protocol.TopicPartition{Topic: 1, Partition: i}] = NewPartition(t)
		}
	}
	c.Meta.Add(info)
	c.Leaders.Observe(wire.Leader{Topic: 1, Partition: 3, Leader: 2, Epoch: 1})
	return c
}

// Config returns the configuration of a backend on the cluster. Its clock stands still.
func (c *Cluster) Config() backend.Config {
	return backend.Config{
		Cluster:    routing.Cluster{Self: 1, Meta: c.Meta, Leaders: c.Leaders, Partitions: c},
		Membership: Membership{}, Replication: Replication{}, Operations: Operations{},
		Now:        func() time.Time { return time.UnixMilli(6) },
		Registerer: prometheus.NewPedanticRegistry(),
		Peers:      localPeers{c},
	}
}

// Start starts a backend, and closes it when the test ends.
func Start(t testing.TB, cfg backend.Config) *backend.Backend {
	b, err := backend.New(cfg)
	require.NoError(t, err)
	t.Cleanup(b.Close)
	return b
}

func (c *Cluster) Partition(tp protocol.TopicPartition) (routing.Partition, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p, ok := c.Partitions[tp]
	return p, ok
}

// Host adds a replica to the running broker, or removes it if p is nil.
func (c *Cluster) Host(tp protocol.TopicPartition, p *Partition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.Partitions[tp] = p; p == nil {
		delete(c.Partitions, tp)
	}
}

// Govern turns access control on, with one identity for each set of rules. The name of an identity is its token.
func (c *Cluster) Govern(rules map[string][]wire.Rule) {
	for name, r := range rules {
		sum := sha256.Sum256([]byte(name))
		require.NoError(c.t, c.Meta.ChangeIdentity(c.t.Context(), name, func() (*wire.Identity, error) {
			return &wire.Identity{Name: name, Rules: r, Credentials: []wire.Credential{{Name: "one", Proof: protocol.ProofToken, Hash: sum[:]}}}, nil
		}))
	}
	require.NoError(c.t, c.Meta.SwitchAccess(c.t.Context(), true))
}

// Partition is a [routing.Partition] that answers appends in order, from a goroutine of its own.
type Partition struct {
	*consumetest.Partition
	queue chan func()

	mu    sync.Mutex
	stall chan struct{} // if not nil, Append waits for it
	hold  chan struct{} // if not nil, answers wait for it

	refusal   *protocol.Error // of Append
	Opened    atomic.Int32    // calls of OpenProducer
	KeyViews  atomic.Int32    // calls of ViewKeys
	OpenDelay time.Duration   // of each call
	Deposed   atomic.Bool     // the partition has another leader, which only a Raft read reveals
	Stale     chan struct{}   // closing it makes the replica fall behind its leader
}

func (p *Partition) Current() (<-chan struct{}, bool) { return p.Stale, !wait.IsClosed(p.Stale) }

func (p *Partition) ViewKeys(read func(*keyindex.View) error) error {
	p.KeyViews.Add(1)
	return p.Partition.ViewKeys(read)
}

func NewPartition(t testing.TB) *Partition {
	p := &Partition{Partition: consumetest.New(), queue: make(chan func(), 1000), Stale: make(chan struct{})}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for f := range p.queue {
			f()
		}
	}()
	t.Cleanup(func() { close(p.queue); <-done })
	return p
}

func (p *Partition) set(field *chan struct{}) (release func()) {
	ch := make(chan struct{})
	p.mu.Lock()
	*field = ch
	p.mu.Unlock()
	return sync.OnceFunc(func() {
		p.mu.Lock()
		*field = nil
		p.mu.Unlock()
		close(ch)
	})
}

// FailAppends makes Append, Prepare and ImportLog refuse.
func (p *Partition) FailAppends(err *protocol.Error) {
	p.mu.Lock()
	p.refusal = err
	p.mu.Unlock()
}

// Stall makes Append wait; Hold makes answers wait.
func (p *Partition) Stall() func() { return p.set(&p.stall) }
func (p *Partition) Hold() func()  { return p.set(&p.hold) }

// Queued returns how many answers wait behind the one in progress.
func (p *Partition) Queued() int { return len(p.queue) }

// Settle waits until the answers that were begun are complete. A client may have its ack before the batch is counted and its memory given back.
func (p *Partition) Settle() {
	settled := make(chan struct{})
	p.queue <- func() { close(settled) }
	<-settled
}

func (p *Partition) Append(ctx context.Context, b []byte, done func(backend.Ack)) error {
	p.mu.Lock()
	stall, hold, refusal := p.stall, p.hold, p.refusal
	p.mu.Unlock()
	if stall != nil {
		select {
		case <-stall:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if _, _, leads := p.Leading(); !leads {
		return protocol.Errorf(protocol.CodeNotLeader, "lost")
	}
	if refusal != nil {
		return refusal
	}
	p.queue <- func() {
		if hold != nil {
			<-hold
		}
		base, dup, err := p.Put(b)
		a := backend.Ack{Offset: base, Epoch: p.Epoch(), Duplicate: dup}
		if err != nil {
			a.Err = backend.AsError(err)
		}
		done(a)
	}
	return nil
}

func (p *Partition) failure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.refusal != nil {
		return p.refusal
	}
	return nil
}

func (p *Partition) Prepare(ctx context.Context, o state.Op) error {
	if err := p.failure(); err != nil {
		return err
	}
	return p.Partition.Prepare(ctx, o)
}

// ImportLog takes only steps with one batch, which it appends like any other.
func (p *Partition) ImportLog(ctx context.Context, r *wire.ImportLog) (state.Result, error) {
	if err := p.failure(); err != nil {
		return state.Result{}, err
	}
	if len(r.Batches) == 0 {
		return p.Partition.ImportLog(ctx, r)
	}
	_, _, err := p.Put(r.Batches)
	return state.Result{}, err
}

func (p *Partition) ResumeProducer(ctx context.Context, id protocol.ProducerID, e protocol.ProducerEpoch, _ protocol.Epoch) (protocol.Sequence, protocol.Epoch, error) {
	return p.OpenProducer(ctx, id, e)
}

func (p *Partition) OpenProducer(ctx context.Context, id protocol.ProducerID, e protocol.ProducerEpoch) (protocol.Sequence, protocol.Epoch, error) {
	p.Opened.Add(1)
	if id == PanicProducer {
		panic("a defect")
	}
	time.Sleep(p.OpenDelay)
	r, err := p.Do(ctx, state.ProducerOpen(id, e))
	return protocol.Sequence(r.A), p.Epoch(), err
}

// TimeBlocks returns none, because the partition has no segments.
func (*Partition) TimeBlocks(protocol.Offset) ([]seglog.TimeBlock, error) { return nil, nil }

// ReadIndex succeeds while the partition is led here.
func (p *Partition) ReadIndex(context.Context) error {
	if _, _, leads := p.Leading(); !leads || p.Deposed.Load() {
		return protocol.Errorf(protocol.CodeNotLeader, "lost")
	}
	return nil
}

func (p *Partition) State() wire.PartitionState {
	s := wire.PartitionState{Leading: true, Epoch: p.Epoch(), Applied: 77}
	s.Start, s.Next = p.Bounds()
	return s
}

const PanicProducer = protocol.ProducerID(666)

// Meta is a [routing.Meta] in memory.
type Meta struct {
	mu      sync.Mutex
	meta    wire.Metadata
	catalog catalog.Catalog // of meta
	changed chan struct{}
	access  *access.State
	OnSync  func() // if not nil, Sync calls it

	CreateDelay time.Duration // of each CreateTopic
	Recoveries  atomic.Uint32 // the result of Generation
}

func (m *Meta) Metadata() catalog.Catalog {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.catalog
}

func (m *Meta) Topic(id protocol.TopicID) (wire.TopicInfo, bool) {
	for t := range m.Metadata().Topics() {
		if t.ID == id {
			return *t, true
		}
	}
	return wire.TopicInfo{}, false
}

func (m *Meta) Deleted(id protocol.TopicID) bool { return id == 40 }

func (m *Meta) Generation() uint32 { return m.Recoveries.Load() }

func (m *Meta) ProducerLost(protocol.ProducerID) bool { return false }

func (m *Meta) CreateManagedTopic(ctx context.Context, r wire.CreateTopic) error {
	_, err := m.CreateTopic(ctx, r)
	return err
}

func (m *Meta) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

func (m *Meta) Sync(context.Context) error {
	if m.OnSync != nil {
		m.OnSync()
	}
	return nil
}

func (m *Meta) Add(t wire.TopicInfo) {
	m.Edit(func(topics []wire.TopicInfo) []wire.TopicInfo { return append(topics, t) })
}

// SetBrokers publishes a new version of the brokers.
func (m *Meta) SetBrokers(brokers ...wire.BrokerInfo) {
	m.Edit(func(topics []wire.TopicInfo) []wire.TopicInfo { m.meta.Brokers = brokers; return topics })
}

// Edit publishes a new version of the topics, which f may modify.
func (m *Meta) Edit(f func([]wire.TopicInfo) []wire.TopicInfo) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.edit(f)
}

// edit is Edit with mu held.
func (m *Meta) edit(f func([]wire.TopicInfo) []wire.TopicInfo) {
	m.meta.Version++
	m.meta.Topics = f(slices.Clone(m.meta.Topics))
	slices.SortStableFunc(m.meta.Topics, func(a, b wire.TopicInfo) int { return strings.Compare(a.Name, b.Name) })
	m.catalog = catalog.Of(&m.meta)
	close(m.changed)
	m.changed = make(chan struct{})
}

func (m *Meta) CreateTopic(ctx context.Context, r wire.CreateTopic) (wire.TopicInfo, error) {
	if r.Name == "slow" {
		<-ctx.Done()
		return wire.TopicInfo{}, ctx.Err()
	}
	time.Sleep(m.CreateDelay)
	if _, ok := m.Topic(protocol.TopicID(r.RequestID)); ok {
		return wire.TopicInfo{}, protocol.Errorf(protocol.CodeTopicExists, "there is one")
	}
	t := wire.TopicInfo{ID: protocol.TopicID(r.RequestID), Name: r.Name, Config: r.Config, Partitions: make([]wire.PartitionInfo, r.Partitions)}
	for i := range t.Partitions {
		t.Partitions[i].Partition = protocol.Partition(i)
	}
	m.Add(t)
	return t, nil
}

func (m *Meta) DeleteTopic(_ context.Context, r wire.DeleteTopic) (protocol.TopicID, error) {
	return r.ID, nil
}

func (m *Meta) AlterTopic(_ context.Context, r wire.AlterTopic) (wire.TopicInfo, error) {
	return wire.TopicInfo{Name: r.Name}, nil
}

func (m *Meta) ValidateTopic(*wire.Request) (wire.TopicConfig, error) { return wire.TopicConfig{}, nil }

func (m *Meta) Access() *access.State {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.access
}

func (m *Meta) ChangeIdentity(_ context.Context, name string, change func() (*wire.Identity, error)) error {
	next, err := change()
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	records := slices.DeleteFunc(slices.Clone(m.access.Records), func(r *access.Record) bool { return r.Name == name })
	if next != nil {
		records = append(records, access.NewRecord(name, m.meta.Version+1, next.Append(nil)))
		slices.SortFunc(records, func(a, b *access.Record) int { return strings.Compare(a.Name, b.Name) })
	}
	m.access = m.access.With(records)
	m.edit(func(t []wire.TopicInfo) []wire.TopicInfo { return t })
	return nil
}

func (m *Meta) SwitchAccess(_ context.Context, on bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.access = &access.State{On: on, Records: m.access.Records}
	m.edit(func(t []wire.TopicInfo) []wire.TopicInfo { return t })
	return nil
}

func (m *Meta) InitProducer(_ context.Context, name, owner string) (wire.InitProducerOK, error) {
	if m.OwnsProducer(name, owner) {
		return wire.InitProducerOK{Producer: OwnedProducer, Epoch: 3}, nil
	}
	return wire.InitProducerOK{Producer: protocol.NamedProducerBit | 5, Epoch: 3}, nil
}

// OwnedProducer is the producer that each account has under its own name.
const OwnedProducer = protocol.NamedProducerBit | 6

func (m *Meta) OwnsProducer(name, account string) bool { return name == account }

// ForeignProducer belongs to an account that no client has.
const ForeignProducer = protocol.NamedProducerBit | 666

func (m *Meta) MayProduce(_ context.Context, id protocol.ProducerID, account string) error {
	if id == ForeignProducer {
		return protocol.Errorf(protocol.CodeForbidden, "producer %s does not belong to %s", id, account)
	}
	return nil
}

func (m *Meta) DeleteProducer(_ context.Context, name string) error {
	return protocol.Errorf(protocol.CodeNotFound, "there is no producer %q", name)
}

func (m *Meta) Producers(after string) wire.Producers {
	return wire.Producers{Producers: []wire.NamedProducer{{Name: after + "1", Epoch: 3}}}
}

func (m *Meta) SetBrokerState(_ context.Context, r wire.SetBrokerState) error {
	if r.Broker == 9 {
		return protocol.Errorf(protocol.CodeNotFound, "there is no broker 9")
	}
	return nil
}

func (m *Meta) Moves() []wire.Move {
	return []wire.Move{{Topic: 1, Partition: 2, Shard: 18, ID: 7, Add: 2}}
}

func (m *Meta) Reassign(context.Context, protocol.TopicPartition, []protocol.BrokerID, bool) error {
	return nil
}

func (m *Meta) ElectPreferred(context.Context, protocol.TopicPartition, protocol.Epoch) error {
	return nil
}

func (m *Meta) Relocations() []routing.Relocation {
	return []routing.Relocation{{Topic: "t", Partition: 2, Target: []protocol.BrokerID{1, 2}, Adding: []protocol.BrokerID{2}}}
}

// Leaders is the broker's own table of leaders.
type Leaders struct {
	routing.Leaders
	table *meta.Leaders
}

// Observe records a leader, unless one with the same or a higher epoch is known.
func (l *Leaders) Observe(w wire.Leader) { l.table.ObserveAll([]wire.Leader{w}) }
