package consistency

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// roundEvery is the longest pause between two rounds, and roundGap the shortest. After a trigger the pause grows from the one
	// to the other, because replicas may still be starting or may differ only after their next command.
	roundEvery = 15 * time.Second
	roundGap   = time.Second
	// electionDelay is how long after a change of leader a round begins.
	electionDelay = time.Second
	// requestTimeout bounds one request to a peer.
	requestTimeout = 5 * time.Second
	// retryEvery is the first pause before a comparison that somebody waits for is repeated. It doubles up to roundGap.
	retryEvery = 25 * time.Millisecond
)

// Cluster is what a Checker needs to know about its broker. Its methods may be called from any goroutine, and must not call the Checker.
type Cluster interface {
	// Hosted lists the local replicas. The zero TopicPartition stands for the metadata.
	Hosted() []protocol.TopicPartition
	// Replica returns a local replica if it runs and has replayed its log, and otherwise nil.
	Replica(protocol.TopicPartition) Replica
	// Peers returns the other brokers that have a replica or are getting one. known is false if the metadata here is too old to tell.
	Peers(protocol.TopicPartition) (peers []protocol.BrokerID, known bool)
}

// Config describes a Checker. Registerer and RefusesLeader are optional.
type Config struct {
	Cluster    Cluster
	Fetch      func(ctx context.Context, to protocol.BrokerID, request []byte) ([]byte, error)
	FS         storefs.FS // default: storefs.OS
	Path       string     // of the file that lists the diverged replicas
	Log        *slog.Logger
	Registerer prometheus.Registerer

	// RefusesLeader reports whether a local replica has committed a Raft entry that its present leader contradicts.
	RefusesLeader func(protocol.TopicPartition) bool
}

// Checker compares the replicas of one broker with those of its peers. Its methods may be called from any goroutine.
type Checker struct {
	delayed     atomic.Bool // TriggerLater has set a timer
	cfg         Config
	ledger      *divergenceStore
	triggered   chan struct{}
	comparisons map[Result]prometheus.Counter

	mu    sync.Mutex
	peers map[protocol.BrokerID]*peerState // guarded by mu
}

// New returns a checker with the divergences that were recorded earlier. It answers at once, and starts rounds with Run.
func New(cfg Config) *Checker {
	cfg.FS = cmp.Or(cfg.FS, storefs.OS)
	c := &Checker{
		cfg: cfg, ledger: openDivergenceStore(cfg.FS, cfg.Path, cfg.Log), triggered: make(chan struct{}, 1),
		peers: map[protocol.BrokerID]*peerState{}, comparisons: map[Result]prometheus.Counter{},
	}
	metrics := promauto.With(cfg.Registerer)
	metrics.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "trunkline_diverged_replicas", Help: "Replicas on this broker, the metadata included, of partitions whose replicas differ.",
	}, func() float64 { return float64(len(c.Divergences())) })
	total := metrics.NewCounterVec(prometheus.CounterOpts{
		Name: "trunkline_replica_comparisons_total", Help: "Comparisons of a replica on this broker with one on a peer, by result.",
	}, []string{"result"})
	for _, r := range []Result{Equal, Different, NotCompared} {
		c.comparisons[r] = total.WithLabelValues(string(r))
	}
	return c
}

// Run compares replicas and keeps the file up to date until ctx ends.
func (c *Checker) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { c.persist(ctx) })
	for pause := roundGap; ctx.Err() == nil; {
		c.round(ctx)
		wait.For(ctx, roundGap)
		select {
		case <-ctx.Done():
		case <-c.triggered:
			pause = roundGap
		case <-time.After(pause - roundGap):
			pause = min(2*pause, roundEvery)
		}
	}
}

// persist writes the file after each change, apart from the rounds: a round may wait for a peer.
func (c *Checker) persist(ctx context.Context) {
	for ctx.Err() == nil || len(c.ledger.changed) > 0 {
		select {
		case <-ctx.Done():
		case <-c.ledger.changed:
			if err := c.ledger.save(); err != nil {
				c.cfg.Log.Error("the list of diverged replicas was not saved", "error", err)
				if wait.For(ctx, roundEvery) {
					wait.Signal(c.ledger.changed)
				}
			}
		}
	}
}

// Trigger asks for a round soon. It never blocks.
func (c *Checker) Trigger() { wait.Signal(c.triggered) }

// TriggerLater is Trigger after electionDelay. A round during a failover would compete with the elections.
func (c *Checker) TriggerLater() {
	if !c.delayed.Swap(true) {
		time.AfterFunc(electionDelay, func() {
			c.delayed.Store(false)
			c.Trigger()
		})
	}
}

// PeerUp has all replicas compared with a peer that has connected: it may have other data or another release now.
func (c *Checker) PeerUp(peer protocol.BrokerID) {
	c.mu.Lock()
	delete(c.peers, peer)
	c.mu.Unlock()
	c.Trigger()
}

// Diverged reports whether the replicas of a partition are known to differ. No copy of it may be overwritten or erased then.
func (c *Checker) Diverged(tp protocol.TopicPartition) bool { return c.ledger.holds(tp) }

// Divergences lists the local replicas that are Diverged.
func (c *Checker) Divergences() []Divergence { return c.ledger.list() }

// Report records a proof from outside of this package. It never waits for the disk.
func (c *Checker) Report(tp protocol.TopicPartition, peer protocol.BrokerID, index uint64, reason string) {
	if c.shares(tp, peer) && c.ledger.prove(tp, peer, reason, index, time.Now()) {
		c.Trigger()
	}
}

// Forget durably drops what is recorded about a partition, and ignores the comparisons of it that are under way.
func (c *Checker) Forget(tp protocol.TopicPartition) error {
	c.ledger.forget(tp)
	c.Trigger()
	return c.ledger.save()
}

// shares reports whether a peer may have a replica of a partition.
func (c *Checker) shares(tp protocol.TopicPartition, peer protocol.BrokerID) bool {
	peers, known := c.cfg.Cluster.Peers(tp)
	return !known || slices.Contains(peers, peer)
}

// ErrDiverged is in the error of Confirm if the replicas of the partition differ.
var ErrDiverged = errors.New("the replicas differ")

// Confirm compares one replica with that of a peer, before a snapshot replaces one of them or the peer's gets a vote. It waits until
// both are ready or ctx ends. It returns nil if no difference is known after that.
func (c *Checker) Confirm(ctx context.Context, tp protocol.TopicPartition, peer protocol.BrokerID) error {
	for pause := retryEvery; ; pause = min(2*pause, roundGap) {
		got, err := c.exchange(ctx, peer, []protocol.TopicPartition{tp}, always)
		switch {
		case c.Diverged(tp) || err == nil && got[0].Outcome.differs():
			return fmt.Errorf("partition %s: %w", tp, ErrDiverged)
		case err == nil && got[0].Outcome != unknown:
			return nil
		case err == nil:
			err = errNotReady
		}
		if !wait.For(ctx, pause) {
			return fmt.Errorf("partition %s was not compared with broker %d: %w", tp, peer, err)
		}
	}
}

func always(protocol.TopicPartition, Replica) bool { return true }
