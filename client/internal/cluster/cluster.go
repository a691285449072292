package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Errors of this package.
var (
	ErrClosed   = errors.New("client is closed")
	ErrNoBroker = errors.New("no broker reachable")
)

// A silent broker is abandoned after singleDialTimeout, or parallelDialTimeout if others are dialled beside it. When
// thousands of clients connect at once, packets are lost, and QUIC resends them for a fraction of the cost of a new
// attempt. A closed port ends an attempt immediately.
const (
	singleDialTimeout   = 6 * time.Second
	parallelDialTimeout = 20 * time.Second
)

func dialTimeout(addrs int) time.Duration {
	if addrs > 1 {
		return parallelDialTimeout
	}
	return singleDialTimeout
}

// refreshEvery is how often metadata is polled while a partition is stuck. The pause after each poll begins at
// refreshPause and doubles up to refreshPauseMax, because the polls of a fleet may be what keeps the brokers busy.
const (
	refreshEvery    = time.Second
	refreshPause    = 200 * time.Millisecond
	refreshPauseMax = 8 * time.Second
)

// Hooks are called when events occur. They may be nil, and must not block.
type Hooks struct {
	Connected     func(b protocol.BrokerID, addr string, took time.Duration)
	Disconnected  func(b protocol.BrokerID, addr string, err error)
	DialFailed    func(addr string, err error)
	LeaderChanged func(tp protocol.TopicPartition, l Leader)
	// Overloaded gets each overload notice, with a channel that is closed when its connection ends.
	Overloaded func(sender protocol.BrokerID, ended <-chan struct{}, m *wire.Overload)
	// DataLost gets wire.HelloOK.LostSinceMillis when the generation has grown.
	DataLost func(sinceMillis uint64)
}

// Config configures a Cluster.
type Config struct {
	Seeds []string
	Conn  conn.Config
	Warm  int    // brokers to stay connected to when idle; 0 for only those that are needed
	Zone  string // the client's failure domain, for Follow.Nearest; may be empty
	Hooks Hooks
	Log   *slog.Logger
	// RequestTimeout bounds each request that any broker may answer. With 0, only its context does.
	RequestTimeout time.Duration
	// SeedsOnly keeps the client from dialling advertised addresses. The broker at the seeds relays to the others.
	SeedsOnly bool
	// Detours makes an exception to SeedsOnly once the relay to a broker has failed.
	Detours bool
	// BulkBytes is the amount of sustained traffic after which a [Bulk] dials; 0 means the default.
	BulkBytes int
}

// Limits are the limits that every broker met so far accepts.
type Limits struct {
	MaxRecordBytes     int
	MaxBatchBytes      int
	MaxInFlightBatches int
}

// Cluster is a client's view of a cluster.
type Cluster struct {
	cfg        Config
	ctx        context.Context // ends with Close
	cancel     context.CancelCauseFunc
	wg         sync.WaitGroup
	stuck      atomic.Int64  // partitions that wait for a leader or a connection
	held       chan struct{} // signalled when stuck rises above 0
	lost       chan struct{} // signalled when a broker refuses without naming the leader
	names      dnsCache
	usage      chan struct{} // signalled when the topics in use have changed
	head       time.Duration // headStart, or less if Open has no time for that; brokerHead likewise
	brokerHead time.Duration
	took       atomic.Int64 // nanoseconds that the last handshake took

	mu           sync.Mutex // guards the following
	name         string     // of the cluster, from the first hello
	image        *Image     // nil until the first one
	imageChanged chan struct{}
	site         site
	leaders      map[protocol.TopicPartition]*leaderEntry
	topics       map[string]*usedTopic
	created      map[string]createdTopic
	subscribed   *wire.MetadataSubscribe // what every broker is asked for
	peers        map[protocol.BrokerID]*peer
	meters       map[protocol.BrokerID]meter
	standbyUsers int           // callers of KeepStandby: producers, and sessions that run or wait
	disruptedAt  time.Time     // when a connection last ended, or the standby connection was last postponed
	liveChanged  chan struct{} // closed and replaced when a connection comes, goes, or falls silent
	limits       Limits
	clock        conn.Clock
	seedErrs     map[string]error     // the error of each seed that cannot be used at the moment
	warned       map[string]time.Time // when logFailed last warned of an address
	dialErr      error                // of the last attempt to connect, nil if it succeeded

	outage     bool                            // the whole cluster seems to be down; see noteOutage
	returnedAt time.Time                       // when the last outage ended
	followed   map[protocol.TopicPartition]int // the number of calls of Run for each partition
}

// Open connects to the seeds and waits for the first image that names brokers. A broker that has just started, or whose
// cluster has not formed yet, sends an empty image, which must not be taken for a cluster without topics. Open retries
// until ctx ends, or until every seed has failed permanently.
func Open(ctx context.Context, cfg Config) (*Cluster, error) {
	cfg.Seeds = cfg.usableSeeds()
	c := &Cluster{
		cfg: cfg, lost: make(chan struct{}, 1), held: make(chan struct{}, 1), usage: make(chan struct{}, 1),
		topics: make(map[string]*usedTopic), created: make(map[string]createdTopic), subscribed: metadataSubscription(nil),
		imageChanged: make(chan struct{}), liveChanged: make(chan struct{}),
		leaders:  make(map[protocol.TopicPartition]*leaderEntry),
		peers:    make(map[protocol.BrokerID]*peer),
		meters:   make(map[protocol.BrokerID]meter),
		seedErrs: make(map[string]error),
		warned:   make(map[string]time.Time),
		limits: Limits{
			MaxRecordBytes: protocol.DefaultMaxRecordBytes, MaxBatchBytes: protocol.DefaultMaxBatchBytes,
			MaxInFlightBatches: protocol.MaxInFlightBatches,
		},
	}
	c.ctx, c.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	c.cfg.Conn.OnClock = c.setClock
	c.site.doubted = make(chan struct{}, 1)
	c.site.probes = rand.N(1 << 16) // a fleet spreads over the seeds
	c.head, c.brokerHead = headStart, brokerStart
	if by, ok := ctx.Deadline(); ok {
		share := time.Until(by) / time.Duration(len(cfg.Seeds)+1)
		c.head, c.brokerHead = min(c.head, share), min(c.brokerHead, share)
	}
	c.wg.Go(c.runBootstrap)
	c.wg.Go(c.runRefresh)
	c.wg.Go(c.runUsage)
	if len(cfg.Seeds) > 1 {
		c.wg.Go(c.runProbes)
	}
	for {
		image, changed := c.Image()
		if image.formed() {
			return c, nil
		}
		select {
		case <-changed:
		case <-c.ctx.Done(): // seedFailed has found that no seed can work
			err := context.Cause(c.ctx)
			c.Close()
			return nil, err
		case <-ctx.Done():
			c.Close()
			return nil, c.withSeedReasons(fmt.Errorf("%w: %w", unopened(image), ContextErr(ctx)))
		}
	}
}

// unopened returns the error with which Open gives up, given the only image that it has.
func unopened(image *Image) error {
	if image == nil {
		return ErrNoBroker
	}
	return fmt.Errorf("%w that knows the cluster: those that respond have just started, or their cluster has not "+
		"formed; start a majority of its members, and check their /readyz for what they are waiting for", ErrNoBroker)
}

// Close ends all connections and waits for every goroutine. Sessions in Follow must have ended.
func (c *Cluster) Close() {
	c.cancel(ErrClosed)
	c.wg.Wait()
}

// Limits returns the lowest limits that any broker has reported.
func (c *Cluster) Limits() Limits {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.limits
}

// Clock returns the clock of the broker that last reported its time.
func (c *Cluster) Clock() conn.Clock {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.clock
}

func (c *Cluster) setClock(clock conn.Clock) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clock = clock
}

// Metadata implements conn.Events.
func (c *Cluster) Metadata(_ *conn.Conn, m *wire.Metadata) { c.apply(m) }

// Changes implements conn.Events.
func (c *Cluster) Changes(_ *conn.Conn, m *wire.MetadataChange) { c.merge(m, nil) }

// Leaders implements conn.Events.
func (c *Cluster) Leaders(_ *conn.Conn, leaders []wire.Leader) {
	for _, l := range leaders {
		tp := protocol.TopicPartition{Topic: l.Topic, Partition: l.Partition}
		c.Observe(tp, Leader{Broker: l.Leader, Epoch: l.Epoch})
	}
}

// Overload implements conn.Events.
func (c *Cluster) Overload(cn *conn.Conn, m *wire.Overload) {
	if c.cfg.Hooks.Overloaded != nil {
		c.cfg.Hooks.Overloaded(cn.Broker(), cn.Done(), m)
	}
}

// runRefresh polls for metadata while a partition is stuck, and at once when a broker has refused a request without
// naming the leader. Brokers push changes, so this only recovers pushes that were lost.
func (c *Cluster) runRefresh() {
	pause := refreshPause
	for c.ctx.Err() == nil {
		if c.stuck.Load() == 0 {
			pause = refreshPause
			select {
			case <-c.held:
			case <-c.ctx.Done():
			}
			continue
		}
		if list, changed := c.connected(); len(list) == 0 { // the next connection brings an image
			_ = sleep(c.ctx, time.Hour, changed)
			continue
		}
		// Thousands of clients may be stuck by the same event.
		if sleep(c.ctx, rand.N(refreshEvery), c.lost) != nil || c.stuck.Load() == 0 {
			continue
		}
		ctx, cancel := context.WithTimeout(c.ctx, attemptTimeout)
		if list, _ := c.connected(); len(list) > 0 {
			answers, _ := c.askAll(ctx, c.metadataRequest(nil)) // the next round tries again
			c.dialPastMinority(answers)
		}
		cancel()
		if pause > refreshEvery { // the brokers that answer may be the remains of a former site
			c.wg.Go(func() { _ = c.probe() })
		}
		certain := min(pause, 2*refreshEvery) // the rest ends when a broker refuses
		if sleep(c.ctx, certain) != nil || sleep(c.ctx, pause-certain, c.lost) != nil {
			return
		}
		pause = min(2*pause, refreshPauseMax)
	}
}

// checkConn checks a new connection against what is known.
func (c *Cluster) checkConn(cn *conn.Conn) error {
	h := cn.Hello()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.name == "" {
		c.name = h.Cluster
	}
	if c.name != h.Cluster {
		return protocol.Errorf(protocol.CodeInvalidRequest,
			"%s belongs to cluster %q, not to %q", cn.Addr(), h.Cluster, c.name)
	}
	c.clock = cn.ExpiryClock()
	lower := func(limit *int, to uint32) {
		if to > 0 {
			*limit = min(*limit, int(to))
		}
	}
	lower(&c.limits.MaxRecordBytes, h.MaxRecordBytes)
	lower(&c.limits.MaxBatchBytes, h.MaxBatchBytes)
	lower(&c.limits.MaxInFlightBatches, h.MaxInFlightBatches)
	return nil
}
