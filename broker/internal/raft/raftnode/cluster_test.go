package raftnode

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/broker/internal/raft/journal"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/ports"
	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	testCluster = 77
	testShard   = FirstPartitionShard
	soon        = 20 * time.Second // in which everything that must happen does
	// neverTicks last longer than soon. Raft's own election timeout is a backstop: no test passes because of it.
	neverTicks = 100
)

var testTP = protocol.TopicPartition{Topic: 1, Partition: 0}

// testT is a *testing.T or a *rapid.T.
type testT interface {
	require.TestingT
	Helper()
	Logf(format string, args ...any)
	Cleanup(func())
}

// cluster is some brokers' nodes on loopback.
type cluster struct {
	t        testT
	dir      string
	addrs    map[protocol.BrokerID]string
	sockets  map[protocol.BrokerID]net.Listener // of brokers that never ran
	replicas []Replica                          // founders of the shard
	brokers  map[protocol.BrokerID]*testBroker  // those that run
	beats    int                                // Config.HeartbeatTicks
	disks    map[protocol.BrokerID]*storefs.Mem // where journals and state machines are, if not on the real one; see cutPower
	adjust   func(*Config)                      // changes the configuration of each node that is opened; optional
}

// testBroker is one broker in one life.
type testBroker struct {
	id      protocol.BrokerID
	net     *raftnet.Network
	node    *Node
	machine *fsm.Machine
	removed chan struct{} // has a token after Raft removed the replica

	mu   sync.Mutex
	lead Leadership // newest; guarded by mu
	news chan struct{}
}

// newCluster is three brokers with a replica each.
func newCluster(t *testing.T) *cluster { return newClusterOf(t, t.TempDir(), 3, 3) }

// newClusterOf is some brokers, the first of which found the shard.
func newClusterOf(t testT, dir string, brokers, founders protocol.BrokerID) *cluster {
	c := &cluster{
		t: t, dir: dir, addrs: map[protocol.BrokerID]string{}, sockets: map[protocol.BrokerID]net.Listener{},
		brokers: map[protocol.BrokerID]*testBroker{},
	}
	addrs, err := ports.Reserve(filepath.Join(dir, "ports"), int(brokers))
	require.NoError(t, err)
	for id := protocol.BrokerID(1); id <= brokers; id++ {
		l, err := net.Listen("tcp", addrs[id-1].String())
		require.NoError(t, err)
		c.addrs[id], c.sockets[id] = l.Addr().String(), l
		if id <= founders {
			c.replicas = append(c.replicas, Replica{Broker: id, ReplicaID: uint64(id)})
		}
	}
	t.Cleanup(func() {
		for id := range c.brokers {
			c.kill(id)
		}
		for _, l := range c.sockets {
			_ = l.Close()
		}
	})
	return c
}

// certificates holds the CA and the certificates that all clusters share.
var certificates = storefs.NewMem()

// peerTLS avoids the post-quantum key exchange, because each cluster makes dozens of handshakes.
type peerTLS struct{ *pki.Source }

func newPeerTLS(t testT, id protocol.BrokerID) peerTLS {
	_, err := pki.EnsureCAAt(certificates, "/pki", time.Now())
	require.NoError(t, err)
	files, err := pki.IssueAt(certificates, "/pki", pki.BrokerName(id), []string{"127.0.0.1"}, pki.Peer, time.Now())
	require.NoError(t, err)
	source, err := pki.NewSource(pki.SourceConfig{FS: certificates, Files: files})
	require.NoError(t, err)
	return peerTLS{source}
}

func (p peerTLS) Client(serverName string) (*tls.Config, error) {
	cfg, err := p.Source.Client(serverName)
	if err == nil {
		cfg.CurvePreferences = []tls.CurveID{tls.CurveP256}
	}
	return cfg, err
}

// open starts a broker without shards.
func (c *cluster) open(id protocol.BrokerID) *testBroker {
	t := c.t
	source := newPeerTLS(t, id)
	log := slog.New(slog.DiscardHandler)
	if os.Getenv("RAFTNODE_TEST_LOG") != "" {
		log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("broker", id)
	}
	network, err := raftnet.New(raftnet.Config{
		ClusterID: testCluster, Self: id, BootID: [16]byte{byte(id), byte(time.Now().UnixNano())}, DirID: [16]byte{byte(id)},
		Listen: c.addrs[id], Listener: c.sockets[id], Peers: c.addrs, TLS: source, Log: log,
	})
	require.NoError(t, err)
	delete(c.sockets, id)
	cfg := Config{
		ClusterID: testCluster, Self: id, Dir: filepath.Join(c.dir, fmt.Sprint("raft", id)), Net: network,
		Log: log, Registerer: prometheus.NewRegistry(), ElectionTicks: neverTicks, HeartbeatTicks: c.beats,
		JournalFileBytes: testsize.Pick[int64](0, 256<<10),
	}
	if c.disks != nil {
		cfg.LogDB = journal.Factory{Options: journal.Options{FS: c.disk(id), FileBytes: 256 << 10}}
	}
	if c.adjust != nil {
		c.adjust(&cfg)
	}
	node, err := Open(cfg)
	require.NoError(t, err)
	b := &testBroker{id: id, net: network, node: node, removed: make(chan struct{}, 1), news: make(chan struct{})}
	c.brokers[id] = b
	return b
}

// start starts a broker with the replica with which it founds the shard.
func (c *cluster) start(id protocol.BrokerID) *testBroker { return c.run(c.open(id), uint64(id)) }

// run starts a replica of the shard on a broker. Those that are no founders join.
func (c *cluster) run(b *testBroker, replica uint64) *testBroker {
	b.machine = fsm.New(fsm.Config{
		FS: c.disk(b.id), Dir: c.data(b.id, replica), Partition: testTP, SnapshotBytesPerSecond: -1,
	})
	r := Start{
		Shard: testShard, Replica: replica, OnLeader: b.note, OnRemoved: func() {
			select {
			case b.removed <- struct{}{}:
			default:
			}
		},
	}
	r.Join = !slices.Contains(c.replicas, Replica{Broker: b.id, ReplicaID: replica})
	if !r.Join {
		r.Replicas = c.replicas
	}
	require.NoError(c.t, b.node.StartPartition(r, b.machine))
	return b
}

// data is where the state machine of a replica is.
func (c *cluster) data(id protocol.BrokerID, replica uint64) string {
	return filepath.Join(c.dir, fmt.Sprintf("data-%d-%d", id, replica))
}

func (b *testBroker) note(l Leadership) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lead = l
	close(b.news)
	b.news = make(chan struct{})
}

// await waits for a leadership that pleases.
func (b *testBroker) await(t testT, what string, pleases func(Leadership) bool) Leadership {
	t.Helper()
	expire := time.After(soon)
	for {
		b.mu.Lock()
		l, news := b.lead, b.news
		b.mu.Unlock()
		if pleases(l) {
			return l
		}
		select {
		case <-news:
		case <-expire:
			require.Failf(t, "no news", "%s; newest: %+v", what, l)
		}
	}
}

// kill ends a broker as far as the others can see: its connections close first, so nothing graceful gets out.
func (c *cluster) kill(id protocol.BrokerID) {
	b := c.brokers[id]
	if b == nil {
		return
	}
	delete(c.brokers, id)
	require.NoError(c.t, b.net.Close())
	require.NoError(c.t, b.node.Close())
	require.NoError(c.t, b.node.Close())
}

// elections are those until one is won. Each gets twice the time of the one before: asked again and again, a candidate begins the next term
// before a busy disk has its votes for this one.
type elections struct {
	candidates int // that stand in turn; only one of them may have the whole log, so the time doubles once per round
	begun      int
	pause      time.Duration
	next       time.Time
}

// stand has a broker stand for election, unless one is under way.
func (e *elections) stand(b *testBroker, shard uint64) {
	now := time.Now()
	if now.Before(e.next) {
		return
	}
	if e.begun%max(e.candidates, 1) == 0 {
		e.pause = max(2*e.pause, campaignWindow)
	}
	e.begun++
	e.next = now.Add(e.pause)
	b.node.Campaign(shard)
}

// elect makes a broker the leader, whoever was it before, and begins an epoch.
func (c *cluster) elect(b *testBroker) (Leadership, protocol.Epoch) {
	begun := time.Now()
	var e elections
	for {
		l, _ := b.node.Leader(testShard)
		require.Less(c.t, time.Since(begun), soon)
		if !l.Self {
			e.stand(b, testShard)
			time.Sleep(time.Millisecond)
			continue
		}
		c.t.Logf("broker %d leads term %d after %v", b.id, l.Term, time.Since(begun).Round(time.Millisecond))
		r, err := b.node.ProposeWait(c.context(), testShard, state.EpochBegin(l.Term, b.id, 1, time.Now().UnixMilli()))
		require.NoError(c.t, err)
		if r.Outcome == Dropped { // it was told to begin the next term while it won this one, see Node.repeats
			continue
		}
		require.Equal(c.t, Committed, r.Outcome)
		require.Equal(c.t, state.ValueOK, r.Value)
		return l, state.ParseEpoch(r.Data)
	}
}

func (c *cluster) propose(b *testBroker, cmd []byte) Result {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), soon)
	defer cancel()
	r, err := b.node.ProposeWait(ctx, testShard, cmd)
	require.NoError(c.t, err)
	require.Equal(c.t, Committed, r.Outcome)
	return r
}

// publish appends n batches of about bytes each, by a new producer.
func (c *cluster) publish(b *testBroker, epoch protocol.Epoch, producer protocol.ProducerID, n, bytes int) {
	for i := range n {
		r := c.propose(b, c.batch(epoch, producer, i, bytes))
		require.Equal(c.t, state.ValueOK, r.Value)
		require.Zero(c.t, state.ParseResult(r.Data, 0).Code)
	}
}

// batch returns the command that appends a producer's i-th batch.
func (c *cluster) batch(epoch protocol.Epoch, producer protocol.ProducerID, i, bytes int) []byte {
	builder := batch.NewBuilder(batch.None)
	require.NoError(c.t, builder.Add(batch.Record{Value: make([]byte, bytes)}))
	raw, err := builder.Build(nil, producer, 0, protocol.Sequence(i))
	require.NoError(c.t, err)
	cmd := state.NewOps(epoch, time.Now().UnixMilli(), state.Append(raw))
	return cmd.Bytes()
}

// same waits until two replicas have applied the same, and compares them.
func (c *cluster) same(a, b *testBroker) {
	c.t.Helper()
	require.Eventually(c.t, func() bool { return a.machine.Applied() == b.machine.Applied() }, soon, 5*time.Millisecond,
		"broker %d applied %d, broker %d %d", a.id, a.machine.Applied(), b.id, b.machine.Applied())
	_, want := a.machine.Hash()
	_, got := b.machine.Hash()
	require.Equal(c.t, want, got)
	_, next := a.machine.Bounds()
	_, has := b.machine.Bounds()
	require.Equal(c.t, next, has)
}

// ProposeWait proposes cmd and waits for the result or the end of ctx, which leaves the outcome Unknown.
func (n *Node) ProposeWait(ctx context.Context, id uint64, cmd []byte) (Result, error) {
	p, err := n.Propose(id, cmd)
	if err != nil {
		return Result{}, fmt.Errorf("raftnode: propose to shard %d: %w", id, err)
	}
	r, ok := p.Wait(ctx.Done(), nil)
	if !ok {
		return Result{}, fmt.Errorf("raftnode: propose to shard %d: %w", id, ctx.Err())
	}
	return r, nil
}

// StaleRead asks the local state machine of a shard as it is.
func (n *Node) StaleRead(id uint64, query any) (any, error) {
	if !n.gate.enter() {
		return nil, ErrStopped
	}
	defer n.gate.leave()
	v, err := n.nh.StaleRead(id, query)
	if err != nil {
		return nil, fmt.Errorf("raftnode: read shard %d: %w", id, refusal(err))
	}
	return v, nil
}

// outcome waits for the end of a proposal.
func outcome(p *Proposal) Outcome {
	r, _ := p.Wait(nil, nil)
	return r.Outcome
}
