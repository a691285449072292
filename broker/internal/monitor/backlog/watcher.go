package backlog

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// StalledAfter is how long a subscription with consumers acknowledges nothing before it counts as stalled.
	StalledAfter = time.Minute
	// maxListed bounds the subscriptions that Stalled lists; the others are counted.
	maxListed = 100
)

// Log is a partition as its readers see it. Compaction does not move its start.
type Log interface {
	Bounds() (start, next protocol.Offset)
	Gaps() protocol.Gaps
	SkipAborted(protocol.Offset) protocol.Offset
	// Read appends committed batches, of which those without records have only a header.
	Read(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error)
	Cursors() map[string]state.Cursor
	QueueStats(subscription string) (state.QueueStats, bool)
	AppendTime(protocol.Offset) (int64, error)
}

// Partition is one that this broker leads.
type Partition struct {
	TP    protocol.TopicPartition
	Topic string // its name
	Log   Log
	Keys  keyindex.Summary // zero unless it is compacted
	Queue QueueUsage       // zero unless it has queue retention and a size limit
}

// Config says where a Watcher looks. All functions are required.
type Config struct {
	Led func() []Partition
	// Consumers returns who is active on a partition of a subscription and who is connected to it.
	Consumers func(tp protocol.TopicPartition, subscription string) (active string, connected []string)
	// Queue tells of a shared subscription on a partition.
	Queue func(tp protocol.TopicPartition, subscription string) (queue.Status, bool)
	// GroupOffsets visits the committed offsets of all consumer groups whose coordinator answers in time. It may be nil.
	GroupOffsets func(ctx context.Context, visit func([]wire.GroupOffset))
	// Rebalancing returns the groups that are coordinated here and are in a series of rebalances. It may be nil.
	Rebalancing func() []Rebalancing
	// Problems gets the losses and the missing workers that the Watcher finds.
	Problems *Problems
	Now      func() time.Time // that the brokers agree on
	Every    time.Duration    // between two looks, default 10 s

	// ForgetAfter is how long a subscription must not have been used before Forget is called; 0: it never is. Use is called now and then for
	// one that has consumers and nothing to acknowledge.
	ForgetAfter time.Duration
	// RetentionPaused is optional. Nothing is forgotten while it reports true.
	RetentionPaused func() bool
	Use             func(tp protocol.TopicPartition, subscription string)
	Forget          func(ctx context.Context, tp protocol.TopicPartition, subscription string, since time.Time)

	Registerer prometheus.Registerer // nil: none
}

// Stall describes a subscription that makes no progress on a partition.
type Stall struct {
	TP           protocol.TopicPartition
	Subscription string
	Cursor       protocol.Offset // of the first record that is not acknowledged
	Records      uint64          // from there on
	For          time.Duration   // that it had consumers and acknowledged nothing
	Consumer     string          // that is active, "" if none
	Why          string          // of a shared subscription; "": it is exclusive
}

type cursorKey struct {
	tp           protocol.TopicPartition
	subscription string
}

// cursorLag is a cursor that has unacknowledged records.
type cursorLag struct {
	offset         protocol.Offset
	activation     protocol.Activation
	appended       int64 // since when the oldest record has waited, Unix ms; 0: none is due, or not known
	records        uint64
	stalledFor     time.Duration
	consumer       string
	delivered      uint64    // of a shared subscription: queue.Status.Delivered
	reason         string    // why it is stalled
	blocked        bool      // it has reached a limit, which is reported without waiting for StalledAfter
	noWorkersSince time.Time // since when it has had ready messages and no workers; zero: it has not
}

// Watcher looks at all cursors now and then.
type Watcher struct {
	cfg           Config
	startTime     time.Time // what the wall clock showed when Run began, according to trustedNow; owned by Run
	lastUses      lastUses  // owned by Run
	groups        groupLags
	positions     map[cursorKey]*groupPosition // of the groups that have lag; owned by Run
	lastGroupPoll time.Time                    // owned by Run

	mu       sync.Mutex // guards the following; what they point to does not change
	lastPoll time.Time
	lags     map[cursorKey]*cursorLag
	removed  map[cursorKey]uint64 // queue.Status.Removed of every cursor
	totals   []subscriptionLag
}

// New returns a Watcher, which has not looked yet.
func New(cfg Config) *Watcher {
	cfg.Every = cmp.Or(cfg.Every, 10*time.Second)
	w := &Watcher{cfg: cfg, groups: groupLags{now: cfg.Now}}
	if cfg.Registerer != nil {
		cfg.Registerer.MustRegister(w, &w.groups)
	}
	return w
}

// Run looks until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	tick := time.Tick(w.cfg.Every)
	for began := time.Now(); ctx.Err() == nil; {
		w.poll(time.Now())
		w.expireIdle(ctx, time.Since(began))
		if w.cfg.GroupOffsets != nil {
			w.pollGroups(ctx)
		}
		if w.cfg.Rebalancing != nil {
			w.watchRebalances(time.Now())
		}
		select {
		case <-ctx.Done():
		case <-tick:
		}
	}
}

// poll examines the cursors of all partitions led here. Only one goroutine calls it.
func (w *Watcher) poll(now time.Time) {
	w.mu.Lock()
	before, removedBefore, elapsed := w.lags, w.removed, now.Sub(w.lastPoll)
	w.mu.Unlock()
	found, removed, sums := make(map[cursorKey]*cursorLag), make(map[cursorKey]uint64), make(lagTotals)
	full, unclaimed := map[protocol.TopicPartition]bool{}, map[protocol.TopicPartition]bool{}
	for _, p := range w.cfg.Led() {
		if w.watchCapacity(&p, now) || w.watchQueueUsage(&p, now) {
			full[p.TP] = true
		}
		if w.watchUnclaimed(&p, now) {
			unclaimed[p.TP] = true
		}
		start, next := p.Log.Bounds()
		dates, gaps := AppendTimes{Log: p.Log}, p.Log.Gaps()
		for name, c := range p.Log.Cursors() {
			key := cursorKey{p.TP, name}
			n := &cursorLag{offset: gaps.Skip(max(c.Offset, start)), activation: c.Activation}
			old := before[key]
			tally, shared := p.Log.QueueStats(name)
			removed[key] = w.watchRetention(key, removedBefore[key], gaps.Skip(c.Offset), start, now)
			var q queue.Status
			if shared {
				q, _ = w.cfg.Queue(p.TP, name)
				n.records = tally.Open()
				sums.add(p.Topic, name, 0, 0).addQueue(tally, q)
			} else {
				n.records = gaps.Count(n.offset, next)
			}
			if n.records == 0 {
				sums.add(p.Topic, name, 0, 0)
				continue
			}
			if old != nil && old.offset == n.offset && !shared {
				n.appended = old.appended
			} else {
				n.appended = q.WaitingSince(n.offset, next, dates.Of)
			}
			if shared {
				w.watchWorkers(key, n, old, q, tally, elapsed)
				w.watchMissingWorkers(key, n, old, q, now)
			} else {
				w.watchConsumer(key, n, old, elapsed)
			}
			found[key] = n
			sums.add(p.Topic, name, n.records, n.appended)
		}
	}
	w.cfg.Problems.expire(now, func(k problemKey) bool {
		_, exists := removed[k.cursorKey]
		return k.kind == protocol.ProblemRecordsLost && !exists || k.kind == protocol.ProblemNoWorkers && !found[k.cursorKey].lacksWorkers(now) ||
			(k.kind == protocol.ProblemPartitionFull || k.kind == protocol.ProblemQueueFull) && !full[k.tp] ||
			k.kind == protocol.ProblemUnclaimed && !unclaimed[k.tp]
	})
	totals := sums.worst(MaxSeries)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastPoll, w.lags, w.removed, w.totals = now, found, removed, totals
}

// watchConsumer counts how long an exclusive subscription has been where it is although it had a consumer.
func (w *Watcher) watchConsumer(k cursorKey, n, old *cursorLag, elapsed time.Duration) {
	if old == nil || old.offset != n.offset {
		return
	}
	n.stalledFor = old.stalledFor
	if n.consumer = w.consumer(k); n.consumer != "" || old.activation != n.activation { // or it came, and is gone again
		n.stalledFor += elapsed
	}
}

// consumer returns who should get on with a partition, "" if nobody is there.
func (w *Watcher) consumer(k cursorKey) string {
	active, connected := w.cfg.Consumers(k.tp, k.subscription)
	if active == "" && len(connected) > 0 {
		return connected[0]
	}
	return active
}

// Stalled returns the subscriptions that have been stalled for StalledAfter, the longest first, and how many there are.
func (w *Watcher) Stalled() (worst []Stall, total int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for k, c := range w.lags {
		if c.stalledFor >= StalledAfter || c.blocked {
			worst = append(worst, Stall{TP: k.tp, Subscription: k.subscription, Cursor: c.offset, Records: c.records, For: c.stalledFor, Consumer: c.consumer,
				Why: c.reason})
		}
	}
	return longestFirst(worst), len(worst)
}

// longestFirst sorts cases by their duration, and returns the first maxListed.
func longestFirst(all []Stall) []Stall {
	slices.SortFunc(all, func(a, b Stall) int {
		return cmp.Or(cmp.Compare(b.For, a.For), cmp.Compare(a.Subscription, b.Subscription),
			cmp.Compare(a.TP.Topic, b.TP.Topic), cmp.Compare(a.TP.Partition, b.TP.Partition))
	})
	return all[:min(len(all), maxListed)]
}

// AppendTimes finds when records were appended. It remembers the answers: the cursors of many subscriptions are often at the same place.
type AppendTimes struct {
	Log interface {
		AppendTime(protocol.Offset) (int64, error)
	}
	known map[protocol.Offset]int64
}

// Of returns when the record at an offset was appended, Unix ms, 0 if that cannot be read.
func (d *AppendTimes) Of(o protocol.Offset) int64 {
	ms, ok := d.known[o]
	if !ok {
		ms, _ = d.Log.AppendTime(o) // retention has passed it, or it is damaged, which whoever reads it reports
		if d.known == nil {
			d.known = make(map[protocol.Offset]int64)
		}
		d.known[o] = ms
	}
	return ms
}
