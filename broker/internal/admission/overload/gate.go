package overload

import (
	"container/list"
	"context"
	"slices"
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
	// One part in expressShare goes to control traffic, and to batches that hold up more urgent records or have waited for longWait.
	expressShare = 8
	longWait     = 5 * time.Second
	// maxCredit bounds what each of these shares can save up, in bytes.
	maxCredit = 64 << 10
)

// Config configures a [Gate]. All fields are optional.
type Config struct {
	// MaxBytes is the memory that the batches in flight may take. It bounds the concurrency limit.
	MaxBytes int
	// Scarce names the resource that is short at the moment, or returns "". It must not block or call the gate.
	Scarce func() string
	// Busy reports whether the broker's processors are in demand. Without it, queues upstream are ignored. It must not
	// block or call the gate.
	Busy func() bool
	// Pacer may delay a batch before it asks for admission.
	Pacer Pacer
	// ConnWindow and StreamWindow are how many unread bytes a [Conn] and each of its flows can hold.
	ConnWindow, StreamWindow int

	Registerer prometheus.Registerer
}

// Pacer slows the publishers of single partitions, so that readers and replicas catch up. It must not call the gate.
type Pacer interface {
	// Cause returns why publishers are paced now, or "" if none is. It must be cheap.
	Cause() string
	// AwaitPublish blocks until a batch may be appended or ctx ends, and returns how long it has waited.
	AwaitPublish(ctx context.Context, tp protocol.TopicPartition, class uint8, bytes int) time.Duration
}

// Gate admits the batches of all listeners of a broker. It is safe for concurrent use.
type Gate struct {
	cfg     Config
	metrics *metrics
	packed  atomic.Uint32 // of the notice

	mu       sync.Mutex // guards the following, and all tickets
	inFlight list.List  // the tickets that count against the limit, oldest first
	counted  [classes]int
	total    int // the cost of all admitted tickets, including overdue ones

	waiting  [classes]list.List // by class, oldest first
	express  [classes]list.List // those of them that hold up a more urgent class, by that class
	waiters  int
	stalled  map[protocol.TopicPartition]*stalledPartition
	credit   struct{ trickle, express int }
	measured measurements
	shedder  shedder
	episode  episode
	timer    *time.Timer // nil while the gate is idle
	closed   bool
}

// stalledPartition is a partition with overdue batches. More batches of their classes would only lengthen its queue.
type stalledPartition struct {
	overdue [classes]int // tickets
	parked  []*Ticket
}

// blocks reports whether a batch of a class must wait for the partition.
func (s *stalledPartition) blocks(class int) bool { return sumTo(&s.overdue, class) > 0 }

// sumTo returns the sum for a class and all more urgent ones.
func sumTo(byClass *[classes]int, class int) (sum int) {
	for _, n := range byClass[:class+1] {
		sum += n
	}
	return sum
}

// Request describes a batch that asks for admission.
type Request struct {
	Flow      *Flow
	Partition protocol.TopicPartition
	Account   string
	Bytes     int
	// Created is the newest timestamp of the records. It is zero if that is unknown, or if a quota may have delayed them.
	Created time.Time
	// Control is set for control traffic, such as a lock. It keeps its class, but is the first to use the express share.
	Control bool
}

// Ticket is the admission of one batch. A nil ticket is valid.
type Ticket struct {
	Request

	g                 *Gate
	class, urgent     int
	arrived, admitted time.Time
	light             bool // little else was in flight when it was admitted
	overdue           bool

	granted             chan struct{} // nil if it has not waited
	place, expressPlace *list.Element // in inFlight or waiting, and in express
}

func (t *Ticket) cost() int { return t.Bytes + batchOverhead }

// New returns a gate. The caller must close it.
func New(cfg Config) *Gate {
	g := &Gate{cfg: cfg, stalled: map[protocol.TopicPartition]*stalledPartition{}, measured: newMeasurements(), shedder: newShedder()}
	g.episode.changed = make(chan struct{})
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
	g.start(t.arrived)
	if paced || g.contended() || t.arrived.Sub(r.Flow.classified) >= sampleEvery {
		g.mu.Unlock()
		mix := classify()
		if paced && !g.pace(ctx, t, &mix) {
			return nil, t.refusal()
		}
		g.mu.Lock()
		g.start(t.arrived)
		g.observe(t, &mix)
	} else {
		g.measured.window.arrived[r.Flow.class] += t.cost()
	}
	t.class, t.urgent = r.Flow.class, r.Flow.urgent
	if m := &g.measured; !r.Created.IsZero() {
		late := r.Flow.transit.observe(r.Created, t.arrived) > g.lateAfter()
		m.upstream.observe(t.class, t.cost(), late && !paced, t.arrived)
	} else {
		m.upstream.all += float64(t.cost())
	}
	if !g.blocked(t) && g.waiting[t.class].Len() == 0 && g.fits(t.class) {
		g.admit(t, t.arrived)
		g.mu.Unlock()
		return t, nil
	}
	g.beginWait(t)
	g.mu.Unlock()
	select {
	case <-t.granted:
		return t, nil
	case <-ctx.Done():
		t.cancel()
		return nil, t.refusal()
	}
}

// ObserveForwarded notes the classes of a batch that another broker has admitted. The gate then keeps the queue short for
// them by limiting its own, less urgent publishers. Any other class is ignored, because the gate could not slow it.
func (g *Gate) ObserveForwarded(mix Mix) {
	_, class, _ := mix.summary()
	g.mu.Lock()
	defer g.mu.Unlock()
	m, now := &g.measured, time.Now()
	if slices.ContainsFunc(m.seen[class+1:], func(at time.Time) bool { return now.Sub(at) <= classMemory }) {
		m.arrive(class, 0, now)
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
func (g *Gate) pace(ctx context.Context, t *Ticket, mix *Mix) bool {
	t.class, _, _ = mix.summary()
	waited := g.cfg.Pacer.AwaitPublish(ctx, t.Partition, uint8(t.class), t.Bytes)
	if t.arrived = time.Now(); waited >= minReportedPace {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.countPaced(t, waited)
	}
	return ctx.Err() == nil
}

// contended reports whether the class of a batch could decide anything now.
func (g *Gate) contended() bool {
	m := &g.measured
	return m.limiting && (g.total >= m.limit/2 || m.backlog < classes || len(g.stalled) > 0 || g.shedder.active())
}

// observe records the classes of a batch that has arrived.
func (g *Gate) observe(t *Ticket, mix *Mix) {
	median, mostUrgent, total := mix.summary()
	t.Flow.observe(median, mostUrgent, t.arrived)
	for c, n := range mix {
		if n > 0 {
			g.measured.arrive(c, int(int64(t.cost())*int64(n)/int64(total)), t.arrived)
		}
	}
}

// blocked reports whether a batch must wait for its partition.
func (g *Gate) blocked(t *Ticket) bool {
	s := g.stalled[t.Partition]
	return s != nil && g.measured.limiting && !t.Flow.ManyPartitions && s.blocks(t.class)
}

// fits reports whether the limit has room for a class. While a more urgent class has a backlog, the room that appears
// between two of its batches is not given away.
func (g *Gate) fits(class int) bool {
	m := &g.measured
	return !m.limiting || class <= m.backlog && sumTo(&g.counted, class) < m.limit
}

// admit puts a ticket in flight.
func (g *Gate) admit(t *Ticket, now time.Time) {
	t.admitted, t.light, t.place = now, g.total < minLimit, g.inFlight.PushBack(t)
	g.counted[t.class] += t.cost()
	g.total += t.cost()
}

// beginWait makes a ticket wait. A guaranteed share may admit it at once.
func (g *Gate) beginWait(t *Ticket) {
	now := time.Now()
	t.granted = make(chan struct{})
	if t.Control {
		t.urgent = 0
	}
	if c := t.Flow.Conn; c != nil {
		c.countHeld(t.Flow, now)
		if c.waiting++; g.crowded(c.waiting) { // it may hold up the other streams of its connection
			t.urgent = min(t.urgent, t.class-1)
		}
	}
	g.enqueue(t, now)
	g.dispatch(now)
}

// endWait accounts for a wait that is over.
func (g *Gate) endWait(t *Ticket, now time.Time) {
	if c := t.Flow.Conn; c != nil {
		c.countHeld(t.Flow, now)
		c.waiting--
	}
	g.countHeldBack(t, now.Sub(t.arrived))
}

// enqueue adds a waiter to the queue of its class, or parks it at its stalled partition.
func (g *Gate) enqueue(t *Ticket, now time.Time) {
	if g.blocked(t) {
		s := g.stalled[t.Partition]
		s.parked = append(s.parked, t)
		return
	}
	if g.waiting[t.class].Len() == 0 {
		g.measured.waitingSince[t.class] = now
	}
	t.place = g.waiting[t.class].PushBack(t)
	if t.urgent >= 0 && t.urgent < t.class {
		t.expressPlace = g.express[t.urgent].PushBack(t)
	}
	g.waiters++
}

// dequeue removes a waiter from the queue of its class.
func (g *Gate) dequeue(t *Ticket, now time.Time) {
	g.waiting[t.class].Remove(t.place)
	if t.expressPlace != nil {
		g.express[t.urgent].Remove(t.expressPlace)
	}
	t.place, t.expressPlace = nil, nil
	if g.waiters--; g.waiting[t.class].Len() == 0 {
		g.measured.countWaiting(t.class, now)
	}
}

// dispatch admits the waiters for which there is room.
func (g *Gate) dispatch(now time.Time) {
	for g.waiters > 0 {
		t, credit := g.next(now)
		if t == nil {
			return
		}
		if g.dequeue(t, now); g.blocked(t) {
			g.enqueue(t, now)
			continue
		}
		if credit != nil {
			*credit -= t.cost()
		}
		g.grant(t, now)
	}
}

// grant admits a waiter that has left its queue.
func (g *Gate) grant(t *Ticket, now time.Time) {
	g.admit(t, now)
	g.endWait(t, now)
	close(t.granted)
}

// next returns the waiter to admit now, and the credit of the share that pays for it if the limit has no room.
func (g *Gate) next(now time.Time) (*Ticket, *int) {
	if t := mostUrgent(&g.waiting); g.fits(t.class) {
		return t, nil
	}
	var oldest *Ticket
	for c := range g.waiting {
		if t := front(&g.waiting[c]); t != nil && (oldest == nil || t.arrived.Before(oldest.arrived)) {
			oldest = t
		}
	}
	if g.credit.express > 0 {
		if t := mostUrgent(&g.express); t != nil {
			return t, &g.credit.express
		}
		if now.Sub(oldest.arrived) > longWait {
			return oldest, &g.credit.express
		}
	}
	if g.credit.trickle > 0 {
		return oldest, &g.credit.trickle
	}
	return nil, nil
}

func front(l *list.List) *Ticket {
	if e := l.Front(); e != nil {
		return e.Value.(*Ticket)
	}
	return nil
}

func mostUrgent(byClass *[classes]list.List) *Ticket {
	for c := range byClass {
		if t := front(&byClass[c]); t != nil {
			return t
		}
	}
	return nil
}

// markOverdue takes the tickets that were admitted before a time out of the limit, and marks their partitions.
func (g *Gate) markOverdue(before time.Time) {
	for t := front(&g.inFlight); t != nil && t.admitted.Before(before); t = front(&g.inFlight) {
		g.inFlight.Remove(t.place)
		g.counted[t.class] -= t.cost()
		if t.place, t.overdue = nil, true; t.Flow.ManyPartitions {
			continue
		}
		if g.stalled[t.Partition] == nil {
			g.stalled[t.Partition] = &stalledPartition{}
		}
		g.stalled[t.Partition].overdue[t.class]++
	}
}

// release takes an admitted ticket out of flight.
func (g *Gate) release(t *Ticket, now time.Time) {
	g.total -= t.cost()
	if !t.overdue {
		g.inFlight.Remove(t.place)
		g.counted[t.class] -= t.cost()
		return
	}
	if t.Flow.ManyPartitions {
		return
	}
	s := g.stalled[t.Partition]
	if s.overdue[t.class]--; s.overdue[t.class] > 0 {
		return
	}
	if !s.blocks(classes - 1) {
		delete(g.stalled, t.Partition)
	}
	parked := s.parked
	s.parked = nil
	for _, w := range parked {
		g.enqueue(w, now)
	}
}

// End reports that the batch has been committed or has failed. It does not block.
func (t *Ticket) End(committed bool) {
	switch {
	case t == nil:
	case committed:
		t.complete()
	default:
		t.cancel()
	}
}

func (t *Ticket) complete() {
	g, now := t.g, time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.release(t, now)
	g.measured.complete(t.cost(), now.Sub(t.admitted), t.light && (g.total < minLimit || g.measured.limiting && g.measured.limit == minLimit))
	g.credit.trickle = min(maxCredit, g.credit.trickle+t.cost()/trickleShare)
	g.credit.express = min(maxCredit, g.credit.express+t.cost()/expressShare)
	g.dispatch(now)
}

// cancel ends a ticket without a measurement, because a failure says nothing about the broker's speed.
func (t *Ticket) cancel() {
	g, now := t.g, time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case !t.admitted.IsZero():
		g.release(t, now)
	case t.place != nil:
		g.dequeue(t, now)
		g.endWait(t, now)
	default:
		s := g.stalled[t.Partition]
		s.parked = slices.DeleteFunc(s.parked, func(w *Ticket) bool { return w == t })
		g.endWait(t, now)
	}
	g.dispatch(now)
}
