package consume

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keysnapshot"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Manager holds the groups of all partitions that this broker leads.
type Manager struct {
	cfg     Config
	metrics *metrics
	cache   assignCache
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	wg      sync.WaitGroup // goroutines of groups and dispatchers
	cached  cachedRuns
	queued  atomic.Int64 // bytes in all streamQueues

	snapshots keysnapshot.Pool

	mu          sync.Mutex
	closed      bool                                        // guarded by mu
	groups      map[groupKey]*group                         // guarded by mu
	memberLists map[protocol.TopicID]map[string]*memberList // by subscription; guarded by mu
	// reserved are closed to consumers while their cursor is changed; guarded by mu.
	reserved    map[groupKey]struct{}
	dispatchers map[Partition]*dispatcher // guarded by mu
}

// New returns a Manager. cfg.Partitions is required.
func New(cfg Config) *Manager {
	cfg = cfg.withDefaults()
	ctx, cancel := context.WithCancel(context.Background())
	return &Manager{
		cfg: cfg, metrics: newMetrics(cfg.Registerer), ctx: ctx, cancel: cancel,
		groups: make(map[groupKey]*group), memberLists: make(map[protocol.TopicID]map[string]*memberList), reserved: make(map[groupKey]struct{}),
		dispatchers: make(map[Partition]*dispatcher), snapshots: keysnapshot.Pool{MaxAge: maxSnapshotAge},
	}
}

var errStale = protocol.Errorf(protocol.CodeNoQuorum, "this replica does not keep up with a leader")

func errNotLeading() *protocol.Error {
	return protocol.Errorf(protocol.CodeNotLeader, "this broker does not lead the partition any more")
}

func errClosed() *protocol.Error {
	return protocol.Errorf(protocol.CodeShuttingDown, "the broker is shutting down")
}

// Open begins a consume stream. The caller must Close the consumer.
func (m *Manager) Open(ctx context.Context, p Partition, o *wire.ConsumeOpen) (*Consumer, wire.ConsumeOpenOK, error) {
	c := &Consumer{
		m: m, p: p, wake: make(chan struct{}, 1), gauge: m.metrics.consumers,
		joined: o.Joined, sparse: o.Sparse || o.Keys != nil, end: noEnd, credit: int64(min(o.CreditBytes, maxCredit)),
	}
	var ok wire.ConsumeOpenOK
	err := m.openSelection(c, o)
	if err != nil {
		return nil, ok, err
	}
	if o.Subscription == "" {
		ok, err = m.openReader(ctx, c, o)
	} else {
		ok, err = m.openMember(ctx, c, o)
	}
	if err != nil {
		c.keys.close()
		return nil, wire.ConsumeOpenOK{}, err
	}
	c.gauge.Inc()
	ok.Selects, ok.Skipped = o.Keys != nil, wire.NewSkipped(p.Gaps())
	return c, ok, nil
}

// openMember makes sure that the subscription has a cursor and takes the consumer into its group.
func (m *Manager) openMember(ctx context.Context, c *Consumer, o *wire.ConsumeOpen) (wire.ConsumeOpenOK, error) {
	_, before := c.p.Bounds()
	_, known := c.p.Cursor(o.Subscription)
	cur, removed, err := m.openCursor(ctx, c.p, o)
	if err != nil {
		return wire.ConsumeOpenOK{}, err
	}
	// Asked after the cursor was opened, which waits for a leadership that has just begun.
	epoch, lost, leads := c.p.Leading()
	if !leads {
		return wire.ConsumeOpenOK{}, errNotLeading()
	}
	c.lost, c.name, c.subscription, c.pos = lost, o.Consumer, o.Subscription, cur.Offset
	c.grace = min(time.Duration(o.GraceMillis)*time.Millisecond, m.cfg.MaxGrace)
	tp := protocol.TopicPartition{Topic: o.Topic, Partition: o.Partition}
	start, next := c.p.Bounds()
	ok := wire.ConsumeOpenOK{Epoch: epoch, Start: start, From: cur.Offset, Next: max(next, cur.Offset), Extends: true}
	// Once a consumer has been active, it may have seen keys whose tombstones its successors need, even at offset 0.
	// One may have become active during this call, so only the deletions before the call are certain to be unseen.
	first := c.keys != nil && c.keys.compacted && cur.Offset == 0 && (!known || cur.Activation == 0)
	if first {
		ok.Next = before
	}
	if err := c.keys.opened(&ok, first); err != nil {
		return ok, err
	}
	if !o.ChecksSkipped && mayHaveLostProgress(c.p.Gaps(), cur.Offset) {
		ok.Next = ok.From
	}
	return ok, m.join(c, groupKey{tp, o.Subscription}, removed)
}

// mayHaveLostProgress reports whether a consumer may return from before a recovery with a position beyond its cursor. A
// client that knows no gaps would resume there, with state that reflects lost records and lost transactions. It starts
// again at the cursor only if the log seems to end before its position. That also repeats unacknowledged records after an
// ordinary failover, so it ends after a day.
func mayHaveLostProgress(gaps protocol.Gaps, cursor protocol.Offset) bool {
	return cursor < gaps.End() && time.Since(time.UnixMilli(int64(gaps[len(gaps)-1].TimeMs))) < 24*time.Hour
}

// openCursor checks a subscriber's opening and returns the subscription's cursor. removed is what a new subscription was to begin with and
// retention had removed: the cursor begins behind it.
func (m *Manager) openCursor(ctx context.Context, p Partition, o *wire.ConsumeOpen) (cur state.Cursor, removed wire.Gap, err error) {
	if err := checkNames(o.Subscription, o.Consumer); err != nil {
		return cur, removed, err
	}
	if o.AnyReplica || o.StopAtEnd {
		return cur, removed, protocol.Errorf(protocol.CodeInvalidRequest,
			"any replica and stop at end are for readers without a subscription")
	}
	was, known := p.Cursor(o.Subscription)
	if was.Shared {
		return cur, removed, protocol.Errorf(protocol.CodeInUse, "subscription %s is shared among workers: read it with a worker, use another "+
			"name, or end that with `trunkline subscription unshare`", o.Subscription)
	}
	ifNew := was.Offset // it may be deleted in this moment, or may have been by an earlier leader
	if !known {
		// Only a leader that serves has everything that is committed, and so knows where the end is.
		if _, _, leads := p.Leading(); !leads {
			return cur, removed, errNotLeading()
		}
		if ifNew, err = ResolveOffset(p, o.From); err != nil {
			return cur, removed, err
		}
	}
	r, err := p.Do(ctx, state.CursorOpen(o.Subscription, ifNew))
	if !known && m.cfg.OnCursorCreated != nil {
		m.cfg.OnCursorCreated(ctx, o.Topic, o.Subscription) // also after an error, which may leave the outcome open
		err = cmp.Or(err, ctx.Err())
	}
	if err != nil {
		return cur, removed, fmt.Errorf("open subscription %q: %w", o.Subscription, err)
	}
	cur = r.Cursor()
	if start, _ := p.Bounds(); !known && o.From.Kind != wire.FromEarliest && ifNew < min(cur.Offset, start) {
		removed = wire.Gap{From: ifNew, To: min(cur.Offset, start)}
	}
	return cur, removed, nil
}

func checkNames(subscription, consumer string) error {
	if protocol.ValidName(subscription) && protocol.ValidName(consumer) {
		return nil
	}
	return protocol.Errorf(protocol.CodeInvalidName, "subscription %.64q of consumer %.64q: names are 1 to %d "+
		"letters, digits, '.', '_' and '-'", subscription, consumer, protocol.MaxNameBytes)
}

// ResolveOffset returns the offset that from currently denotes on p. An offset beyond the end is an error; one below
// the start is returned unchanged.
func ResolveOffset(p Partition, from wire.From) (protocol.Offset, error) {
	start, next := p.Bounds()
	switch from.Kind {
	case wire.FromEarliest:
		return start, nil
	case wire.FromLatest:
		return next, nil
	case wire.FromOffset:
		o := protocol.Offset(from.Value)
		if end := p.End(); o > end { // up to there, the consumer waits for the open transactions
			return 0, protocol.Errorf(protocol.CodeOffsetOutOfRange, "offset %d is beyond the end, %d", o, end)
		}
		return o, nil // below the start: the consumer is told of the gap
	case wire.FromTime:
		o, err := p.OffsetForTime(int64(min(from.Value, 1<<62)))
		if err != nil {
			return 0, fmt.Errorf("find time %d: %w", from.Value, err)
		}
		return o, nil
	}
	return 0, protocol.Errorf(protocol.CodeInvalidRequest, "start position of unknown kind %d", from.Kind)
}

// join puts c into the group of key, which it begins if there is none under this leadership. removed is for its first active consumer.
func (m *Manager) join(c *Consumer, key groupKey, removed wire.Gap) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return errClosed()
	}
	// The channel of a leadership is closed before the next one begins: one that is open here is the newest, and a group
	// of another one in the table is older.
	if wait.IsClosed(c.lost) {
		return errNotLeading()
	}
	if _, taken := m.reserved[key]; taken {
		return errReserved(key.subscription)
	}
	now := time.Now()
	g := m.group(key, c.p, c.lost, now)
	c.mode = g
	ok, err := g.join(c, removed, now)
	if !ok {
		return errNotLeading()
	}
	return err
}

// group returns the group of key under a leadership, a new one if there is none; m.mu is held. A group of an older leadership that is
// still in the table ends by itself.
func (m *Manager) group(key groupKey, p Partition, lost <-chan struct{}, now time.Time) *group {
	if g := m.groups[key]; g != nil && g.lost == lost {
		return g
	}
	g := &group{
		m: m, p: p, key: key, lost: lost, wake: make(chan struct{}, 1), members: m.memberList(subscriptionKey{key.tp.Topic, key.subscription}),
		streams: make(map[string]*Consumer), absent: make(map[string]struct{}), rebalanceDeadline: now.Add(maxRebalanceDelays * m.cfg.RebalanceDelay),
	}
	g.members.groups++
	m.groups[key] = g
	m.metrics.groups.Inc()
	m.wg.Go(func() {
		defer m.metrics.groups.Dec()
		g.run()
	})
	return g
}

// removeIfIdle removes a group that is not needed, and reports whether it did.
func (m *Manager) removeIfIdle(g *group) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.idle() {
		return false
	}
	g.ended = true
	wait.Signal(g.interrupt)
	g.members.groups--
	m.removeMemberList(g.members)
	if m.groups[g.key] == g {
		delete(m.groups, g.key)
	}
	return true
}

// Reassign has every group look at the number of partitions again, and ends the memberships of topics that were deleted.
func (m *Manager) Reassign() {
	m.mu.Lock()
	joined := slices.Collect(maps.Keys(m.memberLists))
	m.mu.Unlock()
	for _, topic := range joined {
		if m.cfg.Partitions(topic) == 0 {
			m.endMemberships(topic)
		}
	}
	for _, g := range m.allGroups() {
		g.reassign()
	}
}

// Consumers returns the active consumer of a subscription on a partition, and all that are connected here.
func (m *Manager) Consumers(tp protocol.TopicPartition, subscription string) (active string, consumers []string) {
	m.mu.Lock()
	g := m.groups[groupKey{tp, subscription}]
	m.mu.Unlock()
	if g == nil {
		return "", nil
	}
	return g.consumers()
}

func (m *Manager) allGroups() []*group {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.groups))
}

// Close ends all members' streams and waits for the groups' goroutines.
func (m *Manager) Close() {
	m.mu.Lock()
	m.closed = true
	for _, rosters := range m.memberLists {
		for _, r := range rosters {
			r.endAll(errClosed())
		}
	}
	m.mu.Unlock()
	m.cancel()
	for _, g := range m.allGroups() {
		g.endAll(errClosed())
		wait.Signal(g.wake)
	}
	m.wg.Wait()
}
