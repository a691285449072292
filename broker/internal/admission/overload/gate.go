package overload

import (
	"container/list"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline/trunkline/protocol"
)

const (
	// batchOverhead is added to the size of each batch, because a small batch costs more than its bytes.
	batchOverhead = 512

	// The trickle is one part in trickleShare of the throughput, and goes to the batch that has waited longest.
	trickleShare = 32
	// One part in expressShare goes to control traffic, and to batches that hold up more urgent records.
	expressShare = 8
	// maxCredit bounds what each of these shares can save up, in bytes.
	maxCredit = 64 << 10
	// maxExempt bounds the bytes by which fast partitions together exceed the limit.
	maxExempt = 1 << 20
)

// Config configures a [Gate]. All fields are optional.
type Config struct {
	// MaxBytes is the memory that the batches in flight may take. It bounds the concurrency limit.
	MaxBytes int
	// Scarce names the resource that is short at the moment, or returns "". It must not block or call the gate.
	Scarce func() string
	// Pacer may delay a batch before it asks for admission.
	Pacer Pacer

	Registerer prometheus.Registerer
}

// Pacer slows the publishers of single partitions, so that replicas catch up. It must not call the gate.
type Pacer interface {
	// Cause returns why publishers are paced now, or "" if none is. It must be cheap.
	Cause() string
	// AwaitPublish blocks until a connection's batch may be appended or ctx ends, and returns how long it has waited.
	AwaitPublish(ctx context.Context, tp protocol.TopicPartition, connection uint64, class uint8, bytes int) time.Duration
}

// Gate admits the batches of all listeners of a broker. It is safe for concurrent use.
type Gate struct {
	cfg     Config
	metrics *metrics
	packed  atomic.Uint32 // see PackedNotice

	mu         sync.Mutex // guards the following, and all tickets
	classes    [classes]queue
	partitions map[protocol.TopicPartition]*partition
	inFlight   list.List // the admitted tickets that are not overdue, oldest first
	total      int       // their cost
	exempt     int       // the part of total that does not count against the limit

	// A class keeps the most that it had in flight in this tick and the last one, because a commit answers many batches at once,
	// and less urgent ones would take the room before its next ones arrive.
	peak, lastPeak [classes]int

	waiting  list.List // all waiting tickets, oldest first
	express  list.List // those of them that may use the express share
	credit   struct{ trickle, express int }
	measured measurements
	backlogs map[*queue]*backlog // of the connections that have waited lately
	reads    slowReads
	episode  episode
	timer    *time.Timer // nil while the gate is idle
	closed   bool
}

// partition is what the gate knows about the speed of a partition.
type partition struct {
	inFlight int       // tickets, including overdue ones
	slowAt   time.Time // when a batch last was slow or overdue
	fast     bool      // it has answered, and no batch was slow for slowMemory before that
	used     bool      // in this period
}

// Request describes a batch that asks for admission.
type Request struct {
	Flow       *Flow
	Partition  protocol.TopicPartition
	Account    string
	Connection uint64
	Bytes      int
	// Control is set for control traffic, such as a lock. It keeps its class, but may use the express share.
	Control bool
}

// Ticket is the admission of one batch. A nil ticket is valid.
type Ticket struct {
	Request

	g                 *Gate
	queue             *queue     // of its connection
	partition         *partition // set at the admission
	class             int
	arrived, admitted time.Time
	light             bool // little else was in flight when it was admitted
	exempt            bool

	granted                  chan struct{} // nil if it has not waited
	place                    *list.Element // in Gate.inFlight or Gate.waiting; nil once it is overdue
	queuePlace, expressPlace *list.Element
}

// Class returns the class in which the batch was admitted. The ticket must not be nil.
func (t *Ticket) Class() uint8 { return uint8(t.class) }

func (t *Ticket) cost() int { return t.Bytes + batchOverhead }

// New returns a gate. The caller must close it.
func New(cfg Config) *Gate {
	g := &Gate{cfg: cfg, partitions: map[protocol.TopicPartition]*partition{}, backlogs: map[*queue]*backlog{}}
	g.measured.capacity, g.episode.changed = initialCapacity, make(chan struct{})
	g.metrics = newMetrics(g)
	return g
}

// Close stops the gate's timer. No call of Admit may be waiting.
func (g *Gate) Close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed = true; g.timer != nil {
		g.timer.Stop()
	}
}

// Admit blocks until a batch may be appended. It calls classify only for a sample of the batches, and for those that
// might have to wait. The caller must call [Ticket.End] once. An error means that ctx has ended.
func (g *Gate) Admit(ctx context.Context, r Request, classify func() Mix) (*Ticket, error) {
	t := &Ticket{Request: r, g: g, arrived: time.Now()}
	paced := g.pacedFor() != ""
	g.mu.Lock()
	if paced || g.total >= g.measured.limit/2 || t.arrived.Sub(r.Flow.classified) >= sampleEvery {
		g.mu.Unlock()
		mix := classify()
		median, mostUrgent := mix.summary()
		if t.class = median; paced && !g.pace(ctx, t) {
			return nil, t.refusal()
		}
		g.mu.Lock()
		r.Flow.observe(median, mostUrgent, t.arrived)
	}
	t.class = r.Flow.class
	t.queue = g.classes[t.class].child(queueKey{account: r.Account}).child(queueKey{connection: r.Connection})
	t.queue.enter()
	g.arrive(t)
	g.observeReceiving(t)
	if fits := g.fits(t); fits || g.mayExceed(t) {
		t.exempt = !fits
		g.admit(t, t.arrived)
		g.mu.Unlock()
		return t, nil
	}
	g.enqueue(t)
	g.dispatch(t.arrived)
	g.mu.Unlock()
	select {
	case <-t.granted:
		return t, nil
	case <-ctx.Done():
		t.End(false)
		return nil, t.refusal()
	}
}

func (t *Ticket) refusal() error {
	return protocol.Errorf(protocol.CodeOverloaded, "the broker is overloaded and held back class %d; nothing was appended", t.class)
}

func (g *Gate) pacedFor() string {
	if g.cfg.Pacer == nil {
		return ""
	}
	return g.cfg.Pacer.Cause()
}

// pace waits for the pacer, and reports false if ctx has ended. The batch arrives only afterwards, because that wait
// says nothing about the broker's speed.
func (g *Gate) pace(ctx context.Context, t *Ticket) bool {
	waited := g.cfg.Pacer.AwaitPublish(ctx, t.Partition, t.Connection, uint8(t.class), t.Bytes)
	if t.arrived = time.Now(); waited >= minReportedPace {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.countPaced(t, waited)
	}
	return ctx.Err() == nil
}

// fits reports whether the part of the limit that more urgent classes leave has room for a batch, or whether the batch is
// within its fair share of that part. In the second case, those above their share wait until the excess has drained.
func (g *Gate) fits(t *Ticket) bool {
	room := g.measured.limit
	for c := range t.class {
		room -= max(g.peak[c], g.lastPeak[c])
	}
	return t.queue.hasRoom(room) || t.queue.withinShare(t.cost(), room)
}

// mayExceed reports whether a batch does not need what the others are waiting for, because its partition commits quickly
// although the limit is reached. A partition of unknown speed gets one batch to show that.
func (g *Gate) mayExceed(t *Ticket) bool {
	p := g.partitions[t.Partition]
	return g.exempt < maxExempt && (p == nil || p.fast || p.inFlight == 0 && t.arrived.Sub(p.slowAt) > slowMemory)
}

// admit puts a ticket in flight.
func (g *Gate) admit(t *Ticket, now time.Time) {
	if t.partition = g.partitions[t.Partition]; t.partition == nil {
		t.partition = &partition{}
		g.partitions[t.Partition] = t.partition
	}
	t.partition.inFlight++
	t.partition.used = true
	t.admitted, t.light, t.place = now, g.total < minLimit, g.inFlight.PushBack(t)
	g.count(t, t.cost())
}

func (g *Gate) count(t *Ticket, cost int) {
	if g.total += cost; t.exempt {
		g.exempt += cost
		return
	}
	t.queue.addInFlight(cost)
	g.peak[t.class] = max(g.peak[t.class], g.classes[t.class].inFlight)
}

// uncount takes a ticket that has ended or is overdue out of the limit.
func (g *Gate) uncount(t *Ticket) {
	if t.place != nil {
		g.inFlight.Remove(t.place)
		g.count(t, -t.cost())
		t.place = nil
	}
}

func (g *Gate) enqueue(t *Ticket) {
	t.granted, t.place, t.queuePlace = make(chan struct{}), g.waiting.PushBack(t), t.queue.push(t)
	if t.Control || t.Flow.urgent < t.class {
		t.expressPlace = g.express.PushBack(t)
	}
	g.backlogOf(t)
}

func (g *Gate) dequeue(t *Ticket, now time.Time) {
	g.waiting.Remove(t.place)
	t.queue.remove(t.queuePlace)
	if t.expressPlace != nil {
		g.express.Remove(t.expressPlace)
	}
	g.countHeldBack(t, now.Sub(t.arrived))
}

// grant admits a waiting ticket.
func (g *Gate) grant(t *Ticket, now time.Time) {
	g.dequeue(t, now)
	g.admit(t, now)
	close(t.granted)
}

// serve admits the waiters of a queue while they fit.
func (g *Gate) serve(q *queue, now time.Time) {
	for t := front(&q.waiting); t != nil && g.fits(t); t = front(&q.waiting) {
		g.grant(t, now)
	}
}

// spend admits the waiters of a list while its share has credit.
func (g *Gate) spend(credit *int, waiting *list.List, now time.Time) {
	for t := front(waiting); t != nil && *credit > 0; t = front(waiting) {
		*credit -= t.cost()
		g.grant(t, now)
	}
}

// dispatch admits the waiters for which there is room or credit.
func (g *Gate) dispatch(now time.Time) {
	for c := 0; c < classes && g.waiting.Len() > 0; c++ {
		g.serve(&g.classes[c], now)
	}
	g.spend(&g.credit.express, &g.express, now)
	g.spend(&g.credit.trickle, &g.waiting, now)
}

// End reports that the batch has been committed or has failed. It does not block.
func (t *Ticket) End(committed bool) {
	if t == nil {
		return
	}
	g, now := t.g, time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	if t.queue.leave(); t.partition == nil {
		g.dequeue(t, now)
	} else {
		g.uncount(t)
		t.partition.inFlight--
	}
	if committed { // a failure says nothing about the broker's speed
		g.complete(t, now)
		g.credit.trickle = min(maxCredit, g.credit.trickle+t.cost()/trickleShare)
		g.credit.express = min(maxCredit, g.credit.express+t.cost()/expressShare)
	}
	g.dispatch(now)
	g.serve(t.queue.parent, now) // the account or the connection may be within its share again
	g.serve(t.queue, now)
}
