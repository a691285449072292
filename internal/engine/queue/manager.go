package queue

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/clocks"
	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/internal/engine/queueindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Partition is what a queue needs from the local replica of a partition. Package consume documents the common methods.
type Partition interface {
	Leading() (epoch protocol.Epoch, lost <-chan struct{}, ok bool)
	Do(ctx context.Context, o state.Op) (state.Result, error)
	// DoAtomic is Do for operations of which no replica may have only some. It returns the last result.
	DoAtomic(ctx context.Context, ops ...state.Op) (state.Result, error)
	// ProposeIn proposes an operation under the leadership that ends with lost; any other leadership refuses it. A lazy
	// operation may wait briefly to be written together with others.
	ProposeIn(lost <-chan struct{}, o state.Op, lazy bool, done func(state.Result, error))
	Cursor(subscription string) (state.Cursor, bool)
	Cursors() map[string]state.Cursor
	Bounds() (start, next protocol.Offset)
	Read(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error)
	Appended() <-chan struct{}
	// Queue returns a copy of what is committed and applied here of a shared subscription.
	Queue(subscription string) (*state.Queue, bool)
	QueueProgress(subscription string, a protocol.Activation) (state.QueueProgress, bool)
	Ready() error
	End() protocol.Offset
	// Gaps returns the offsets that recoveries have skipped. They are final in every queue.
	Gaps() protocol.Gaps
	// Held is state.State.Held.
	Held() bool
	// Transactional reports whether the partition has seen a transaction. From then on, every operation of a
	// transaction closes the channel of Appended.
	Transactional() bool
	// JobAcks returns the jobs that transactions acknowledge, and for each whether its transaction has committed.
	JobAcks(subscription string) map[protocol.Offset]bool
	// SearchHistory visits the events that are applied here. visit must not call the partition.
	SearchHistory(q *history.Query, visit history.Visitor) error
}

// Config tunes a Manager.
type Config struct {
	// Partitions returns how many partitions a topic has, 0 if it is not known. Required.
	Partitions func(protocol.TopicID) int
	// Partition finds the local replica of a partition. Required.
	Partition func(protocol.TopicPartition) (Partition, bool)
	// TopicName returns the name of a topic. Required.
	TopicName func(protocol.TopicID) string
	// ResolveOffset returns the offset that from currently denotes on a partition. Required.
	ResolveOffset func(p Partition, from wire.From) (protocol.Offset, error)
	// Consumers lists the exclusive consumers of a subscription on a partition. While there are any, workers cannot
	// share it. Optional.
	Consumers func(protocol.TopicPartition, string) []string
	// Registry stores the settings that apply to all partitions of a subscription. Optional.
	Registry Registry
	// QueueRetention reports whether a topic has queue retention. Optional.
	QueueRetention func(protocol.TopicID) bool
	// RetentionMillis returns a topic's retention by age, or 0 if it has none. Optional.
	RetentionMillis func(protocol.TopicID) uint64
	// KeysMovedUntil returns the append time in Unix ms before which added partitions may have split the messages of a
	// key, or 0. Optional.
	KeysMovedUntil func(protocol.TopicID) int64
	// Files returns the directory for the indexes of a replica. Without it, they stay in memory. Optional.
	Files func(Partition) queueindex.Files
	// TargetsResends reports whether all brokers know attr.OnlyFor. One that does not would keep it on a forward, which no
	// queue of the next topic would then deliver. By default they do.
	TargetsResends func() bool
	// KeepsHistory reports whether all brokers know state.Step.Events. By default they do.
	KeepsHistory func() bool
	// OnReceiptsDropped is called for receipts that are never sent. It must not block. Optional.
	OnReceiptsDropped func(tp protocol.TopicPartition, subscription string, receipts int, why string)
	// Authorize decides whether the broker may write now. It must not block. Optional.
	Authorize func(PublishRequest) (Quota, error)
	// MostUrgent returns the most urgent priority that an identity may use, and false if it is deleted. It may be nil.
	MostUrgent func(identity string) (level uint8, known bool)
	// TopicsWithPrefix and IdentitiesWithPrefix list the names that an abbreviation in a forward may stand for.
	// Optional.
	TopicsWithPrefix, IdentitiesWithPrefix func(prefix string) []string
	// Budgets has the pools Objects, OpenJobs, PendingOutputs and JobRecords. Optional.
	Budgets budget.Set
	// Account returns who is charged in those pools: the account of an identity or, if there is none, the tenant of a
	// topic. It must not block. Optional.
	Account func(identity, topic string) string
	// Publisher writes outputs to other partitions. Without one, they wait. Optional.
	Publisher Publisher
	// DefaultDeadLetters needs a Publisher. Without it, a queue whose policy names no topic drops its failed jobs. Optional.
	DefaultDeadLetters DefaultDeadLetters
	// Now is the time that the brokers agree on, in which clients give and see times. Default time.Now.
	Now func() time.Time
	// Steady is the clock by which messages are due and expire, which follows no step of Now. Default Now.
	Steady func() time.Time

	MaxBatchBytes int                   // as clients are told, default protocol.DefaultMaxBatchBytes
	MaxWorkers    int                   // of one subscription on this broker, default 10 000
	Log           *slog.Logger          // nil: none
	Registerer    prometheus.Registerer // nil: none
}

const (
	// openConcurrency is how many partitions are opened for a worker at once.
	openConcurrency = 32
	// reopenBackoff is the wait before retrying a partition that refused a subscription.
	reopenBackoff = time.Second
)

// Manager runs the shared subscriptions of a broker. It is safe for concurrent use.
type Manager struct {
	cfg          Config
	metrics      *metrics
	started      time.Time
	ctx          context.Context // ends with Close
	cancel       context.CancelFunc
	wg           sync.WaitGroup
	droppedLog   rate.Sometimes // limits the log lines about dropped receipts
	delayedLog   rate.Sometimes // limits those about delayed outputs
	indexLog     rate.Sometimes // limits those about indexes that cannot be written
	sparedLog    rate.Sometimes // limits those about jobs that hold up retention
	indexes      indexSet
	reservations atomic.Uint64 // numbers them
	maxLoaded    int           // the constant, except in tests

	mu            sync.Mutex // guards everything below
	closed        bool
	subscriptions map[subscriptionKey]*subscription
}

// New returns a Manager that must be closed.
func New(cfg Config) *Manager {
	cfg.MaxWorkers = cmp.Or(cfg.MaxWorkers, 10_000)
	cfg.MaxBatchBytes = cmp.Or(cfg.MaxBatchBytes, protocol.DefaultMaxBatchBytes)
	if cfg.Account == nil {
		cfg.Account = func(identity, _ string) string { return identity }
	}
	if cfg.TargetsResends == nil {
		cfg.TargetsResends = func() bool { return true }
	}
	if cfg.KeepsHistory == nil {
		cfg.KeepsHistory = func() bool { return true }
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Steady == nil {
		cfg.Steady = cfg.Now
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	m := &Manager{cfg: cfg, metrics: newMetrics(cfg.Registerer), started: time.Now(), subscriptions: map[subscriptionKey]*subscription{}}
	m.droppedLog.Interval, m.delayedLog.Interval, m.indexLog.Interval = time.Minute, time.Second, time.Minute
	m.sparedLog.Interval = time.Hour
	m.indexes.replicas, m.indexes.added = map[protocol.TopicPartition]*replicaIndexes{}, make(chan struct{}, 1)
	m.maxLoaded = maxLoaded
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.wg.Go(m.follow)
	return m
}

// monotonicMillis returns the clock by which leases expire.
func (m *Manager) monotonicMillis() int64 { return time.Since(m.started).Milliseconds() }

// steadyMillis returns the clock by which messages become due and expire, in Unix ms.
func (m *Manager) steadyMillis() int64 { return m.cfg.Steady().UnixMilli() }

func (m *Manager) clocks() clocks.Pair { return clocks.Read(m.cfg.Now, m.cfg.Steady) }

// Open adds a worker and opens its subscription on all partitions led here. The caller must Close the worker.
func (m *Manager) Open(ctx context.Context, o *wire.WorkOpen) (*Worker, wire.WorkOpenOK, error) {
	if !protocol.ValidName(o.Subscription) || !protocol.ValidName(o.Worker) {
		return nil, wire.WorkOpenOK{}, protocol.Errorf(protocol.CodeInvalidName, "subscription %.64q of worker %.64q: names are 1 to %d "+
			"letters, digits, '.', '_' and '-'", o.Subscription, o.Worker, protocol.MaxNameBytes)
	}
	if err := m.CheckPolicy(o.Topic, o.Subscription, o.Policy); err != nil {
		return nil, wire.WorkOpenOK{}, err
	}
	k, w := subscriptionKey{o.Topic, o.Subscription}, m.newWorker(o)
	// The worker joins first, so that a partition whose leadership begins meanwhile finds it.
	if err := m.join(k, w); err != nil {
		return nil, wire.WorkOpenOK{}, err
	}
	if err := m.openAll(ctx, w.s, o); err != nil {
		w.Close()
		return nil, wire.WorkOpenOK{}, err
	}
	return w, w.start(o), nil
}

// Attach adds a worker to a subscription that [Manager.Ensure] has created. Unlike Open, it never creates or changes
// the subscription, so a worker that is late cannot revive one that was deleted. The caller must Close the worker.
func (m *Manager) Attach(o *wire.WorkOpen) (*Worker, wire.WorkOpenOK, error) {
	w := m.newWorker(o)
	w.attached = true
	if err := m.join(subscriptionKey{o.Topic, o.Subscription}, w); err != nil {
		return nil, wire.WorkOpenOK{}, err
	}
	for p := range protocol.Partition(m.cfg.Partitions(o.Topic)) {
		w.s.serveIfLed(p)
	}
	return w, w.start(o), nil
}

// Ensure creates a shared subscription on a partition that is led here, unless the partition has it.
func (m *Manager) Ensure(ctx context.Context, tp protocol.TopicPartition, name string, from wire.From, policy *wire.Policy) error {
	p, ok := m.cfg.Partition(tp)
	exists := func() bool {
		c, _ := p.Cursor(name)
		return c.Shared
	}
	if ok && !exists() {
		o := &wire.WorkOpen{Topic: tp.Topic, Subscription: name, From: from, Policy: policy}
		if err := m.open(ctx, tp, o); err != nil {
			return err
		}
	}
	if !ok || !exists() {
		return protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead partition %s", tp)
	}
	return nil
}

func (m *Manager) newWorker(o *wire.WorkOpen) *Worker {
	// The subscription that resends dead letters has no suspects; see expireLease.
	reportsStarts := o.Starts && o.Subscription != protocol.ResendSubscription
	return &Worker{
		name: o.Worker, reportsStarts: reportsStarts,
		from: m.stableStart(o.From), holder: uint32(o.Instance ^ o.Instance>>32), wake: make(chan struct{}, 1), settleSpace: make(chan struct{}, 1),
		policy: o.Policy, builder: batch.NewBuilder(batch.None),
	}
}

// start gives a worker that has joined its subscription its first credit.
func (w *Worker) start(o *wire.WorkOpen) wire.WorkOpenOK {
	w.leaseMillis = withDefaults(*cmp.Or(w.s.policy(), o.Policy, &wire.Policy{})).LeaseMillis
	w.s.addCredit(w, int(min(o.Want, maxCredit)))
	w.s.wakeQueues()
	return wire.WorkOpenOK{LeaseMillis: w.leaseMillis}
}

// stableStart returns a start position that stays the same while a worker opens one partition after another and while
// their leaders change.
func (m *Manager) stableStart(f wire.From) wire.From {
	switch f.Kind {
	case wire.FromLatest:
		return wire.From{Kind: wire.FromTime, Value: uint64(m.cfg.Now().UnixMilli())}
	case wire.FromOffset: // a new partition may not have that offset
		return wire.From{Kind: wire.FromEarliest}
	}
	return f
}

func (m *Manager) join(k subscriptionKey, w *Worker) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return errClosed()
	}
	s := m.subscription(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.workers) >= m.cfg.MaxWorkers {
		return protocol.Errorf(protocol.CodeLimitExceeded, "the subscription has %d workers here already, the maximum", len(s.workers))
	}
	w.s = s
	s.workers = append(s.workers, w)
	m.metrics.workers.Inc()
	return nil
}

// open opens the subscription on a partition and serves it, if this broker leads the partition.
func (m *Manager) open(ctx context.Context, tp protocol.TopicPartition, o *wire.WorkOpen) error {
	p, ok := m.cfg.Partition(tp)
	if !ok {
		return nil
	}
	_, lost, leads := p.Leading()
	if !leads {
		return nil
	}
	if m.cfg.Consumers != nil {
		if names := m.cfg.Consumers(tp, o.Subscription); len(names) > 0 {
			return protocol.Errorf(protocol.CodeInUse, "subscription %s has exclusive consumers: stop them, or use another name: %s",
				o.Subscription, names[0])
		}
	}
	c, known := p.Cursor(o.Subscription)
	o = m.inherit(ctx, tp, c, o)
	ifNew := c.Offset
	if !known {
		from, err := m.cfg.ResolveOffset(p, o.From)
		if err != nil {
			return err
		}
		ifNew = from
	}
	if o.Again && c.Policy != "" { // the stored policy may be newer than that of a worker that reconnects
		o = &wire.WorkOpen{Subscription: o.Subscription}
	}
	var policy []byte
	if o.Policy != nil {
		policy = o.Policy.Append([]byte{})
	}
	var err error
	if open := state.QueueOpen(o.Subscription, ifNew, policy); m.reclaims(tp.Topic, c, o.Policy) {
		_, err = p.DoAtomic(ctx, state.QueueReplayUnhandled(o.Subscription), open)
	} else {
		_, err = p.Do(ctx, open)
	}
	if err != nil {
		if wait.IsClosed(lost) {
			return nil // the worker learns of the next leader, and opens the subscription there
		}
		return err
	}
	m.serve(tp, o.Subscription, p, lost, o.Policy)
	changed := !c.Shared || policy != nil && string(policy) != c.Policy
	if m.cfg.Registry != nil && changed {
		m.cfg.Registry.Check(tp.Topic) // the record may have changed meanwhile
	}
	return nil
}

// serve starts the queue of a partition, or passes a new policy to the running queue.
func (m *Manager) serve(tp protocol.TopicPartition, name string, p Partition, lost <-chan struct{}, policy *wire.Policy) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed || wait.IsClosed(lost) {
		return
	}
	s := m.subscription(subscriptionKey{tp.Topic, name})
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.queues[tp.Partition]; q != nil && q.lost == lost {
		q.updatePolicy(policy)
		return
	}
	q := &queue{m: m, s: s, p: p, tp: tp, lost: lost, wake: make(chan struct{}, 1), cache: batchCache{p: p}}
	if policy != nil {
		q.storedPolicy = *policy
	}
	s.queues[tp.Partition] = q
	m.metrics.queues.Inc()
	m.wg.Go(func() {
		defer m.metrics.queues.Dec()
		m.cfg.Budgets.Objects.Deduct(QueueBytes)
		defer m.cfg.Budgets.Objects.Deduct(-QueueBytes)
		q.run()
	})
}

// subscription returns the subscription for k, creating it if necessary; mu is held.
func (m *Manager) subscription(k subscriptionKey) *subscription {
	s := m.subscriptions[k]
	if s == nil {
		s = &subscription{m: m, key: k, queues: map[protocol.Partition]*queue{}, starved: map[*queue]struct{}{}, starvedSuspects: map[*queue]struct{}{}}
		s.unwanted = map[protocol.Partition]struct{}{}
		m.subscriptions[k] = s
	}
	return s
}

// queue returns the queue of a subscription on a partition, or nil if this broker has none.
func (m *Manager) queue(tp protocol.TopicPartition, subscription string) *queue {
	m.mu.Lock()
	s := m.subscriptions[subscriptionKey{tp.Topic, subscription}]
	m.mu.Unlock()
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queues[tp.Partition]
}

// removeIfUnused drops a subscription that has no workers and no queues; m.mu and s.mu are held.
func (m *Manager) removeIfUnused(s *subscription) {
	if len(s.workers)+len(s.queues) == 0 && m.subscriptions[s.key] == s {
		delete(m.subscriptions, s.key)
	}
}

// BecameLeader starts the queues of a partition that this broker has begun to lead.
func (m *Manager) BecameLeader(tp protocol.TopicPartition) {
	p, ok := m.cfg.Partition(tp)
	if !ok {
		return
	}
	_, lost, leads := p.Leading()
	if !leads {
		return
	}
	for name, c := range p.Cursors() {
		if c.Shared {
			m.serve(tp, name, p, lost, nil)
		}
	}
	m.mu.Lock()
	var joined []string
	for k, s := range m.subscriptions {
		if k.topic == tp.Topic && len(s.workers) > 0 {
			joined = append(joined, k.name)
		}
	}
	m.mu.Unlock()
	for _, name := range joined {
		if c, _ := p.Cursor(name); !c.Shared { // the partition is new, or was to be opened where it was led before
			m.reopen(tp, name)
		}
	}
}

// reopen opens a subscription that has workers on a partition. The workers do not ask again, so it retries for as long
// as they are connected.
func (m *Manager) reopen(tp protocol.TopicPartition, name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.subscriptions[subscriptionKey{tp.Topic, name}]
	if m.closed || s == nil {
		return
	}
	m.wg.Go(func() {
		for o := s.openRequest(); o != nil; o = s.openRequest() {
			err := m.open(m.ctx, tp, o)
			if err == nil {
				return
			}
			m.cfg.Log.Debug("a shared subscription is not on a partition yet", "partition", tp, "subscription", name, "error", err)
			if !wait.For(m.ctx, reopenBackoff) {
				return
			}
		}
	})
}

// Close ends all workers' streams and waits for the queues.
func (m *Manager) Close() {
	m.mu.Lock()
	m.closed = true
	all := slices.Collect(maps.Values(m.subscriptions))
	m.mu.Unlock()
	m.cancel()
	for _, s := range all {
		s.mu.Lock()
		for _, w := range s.workers {
			w.End(errClosed())
		}
		s.mu.Unlock()
		s.wakeQueues()
	}
	m.wg.Wait()
	m.saveIndexes()
}

func errClosed() *protocol.Error {
	return protocol.Errorf(protocol.CodeShuttingDown, "the broker is shutting down")
}

// openAll opens a worker's subscription on all partitions that are led here. A new policy is stored in the registry
// first, because partitions follow the registry. A subscription that is not shared yet is registered last, because a
// partition may refuse it.
func (m *Manager) openAll(ctx context.Context, s *subscription, o *wire.WorkOpen) error {
	var unrecorded *wire.Policy
	if o.Policy != nil && !o.Again {
		policy, recorded, err := m.amendPolicy(ctx, s, o.Policy)
		if err != nil {
			return err
		}
		o = new(*o)
		o.Policy = &policy
		if !recorded {
			unrecorded = o.Policy
		}
	}
	returnsWithDeadLetters := o.Again && o.Policy != nil && protocol.NamesDeadLetterTopic(o.Policy.DeadLetterTo)
	if m.cfg.Registry != nil && m.cfg.Authorize != nil && returnsWithDeadLetters {
		m.cfg.Registry.ReplaceAuthor(ctx, o.Topic, o.Subscription, o.Policy, func(author string) bool {
			_, err := m.cfg.Authorize(PublishRequest{
				Kind: state.DeadLetter, Identity: author, Topic: m.cfg.TopicName(o.Topic), Subscription: o.Subscription, To: o.Policy.DeadLetterTo,
			})
			return err != nil
		})
	}
	var group errgroup.Group
	group.SetLimit(openConcurrency)
	for p := range protocol.Partition(m.cfg.Partitions(o.Topic)) {
		group.Go(func() error { return m.open(ctx, protocol.TopicPartition{Topic: o.Topic, Partition: p}, o) })
	}
	err := group.Wait()
	if err == nil && m.cfg.Registry != nil {
		m.cfg.Registry.Register(ctx, o.Topic, o.Subscription, true, unrecorded)
	}
	return err
}

// Share serves a subscription on a partition that is led here. A nil policy keeps the stored one. A new cursor starts
// at the first record.
func (m *Manager) Share(ctx context.Context, tp protocol.TopicPartition, name string, policy *wire.Policy) error {
	return m.open(ctx, tp, &wire.WorkOpen{Topic: tp.Topic, Subscription: name, From: wire.From{Kind: wire.FromEarliest}, Policy: policy})
}
