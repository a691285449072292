package queue

import (
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/protocol"
)

// QueueBytes is the memory of an idle queue on its leader, with its goroutine, its index and its state.
const QueueBytes = 20 << 10

const (
	// itemBytes estimates the memory of a message without its key: its item, and its entries in both copies of the
	// state.
	itemBytes = 400
	// reservationStep is by how much a reservation grows, so that few messages need the pool's lock.
	reservationStep = 32 * itemBytes

	// However full the pools are, a queue may have minReadAhead ready messages of each priority, minLeases leased ones
	// and minPendingOutputs with outputs. It therefore never waits for another queue.
	minReadAhead      = 16
	minLeases         = 64
	minPendingOutputs = 64
)

// reservation is the part of a pool that a queue holds for one purpose. It is not safe for concurrent use.
type reservation struct {
	pool   *budget.Pool
	holder budget.Holder
	held   int
	denied bool // the pool is not asked again before the next resize
}

// cover grows the reservation towards n bytes, and reports whether it has reached them.
func (r *reservation) cover(n int) bool {
	for r.held < n && !r.denied {
		r.denied = !r.pool.TryAcquire(r.holder, reservationStep)
		if !r.denied {
			r.held += reservationStep
		}
	}
	return r.held >= n
}

// resize adapts the reservation to the n bytes that are in use, regardless of the pool's limit.
func (r *reservation) resize(n int) {
	r.denied = false
	switch {
	case n > r.held:
		r.pool.ForceAcquire(r.holder, n-r.held)
	case n == 0 || n < r.held-reservationStep:
		r.pool.Release(r.holder, r.held-n)
	default:
		return
	}
	r.held = n
}

// memory is what a queue holds of the broker's pools, apart from its caches.
type memory struct {
	waiting, leases reservation
	keyBytes        int // of the messages that have not ended

	flows map[flowKey]*flow
	// receipts divides the part of state.MaxOpenJobs that receipts may take among the queue's publishers.
	receipts *budget.Pool
}

// openReservations charges the queue to the tenant of its topic. Each reservation counts as a connection, so that it
// leaves room for the others.
func (q *queue) openReservations() {
	cfg := &q.m.cfg
	account := cfg.Account("", cfg.TopicName(q.tp.Topic))
	in := func(p *budget.Pool) reservation {
		return reservation{pool: p, holder: budget.Holder{Account: account, Connection: q.m.reservations.Add(1)}}
	}
	q.memory = memory{
		waiting: in(cfg.Budgets.OpenJobs), leases: in(cfg.Budgets.OpenJobs),
		flows: map[flowKey]*flow{}, receipts: budget.NewPool("receipts", "bytes", maxPendingReceipts*itemBytes),
	}
	q.cache.use(in(cfg.Budgets.JobRecords), &q.index.replica.batches)
	q.cache.records.reserved = in(cfg.Budgets.JobRecords)
}

// resizeReservations makes the pools reflect what the queue uses at the end of an iteration.
func (q *queue) resizeReservations() {
	m := &q.memory
	m.waiting.resize(q.waitingBytes())
	m.leases.resize(q.leased * itemBytes)
	q.cache.resizeReservation()
	q.cache.records.reserved.resize(q.cache.records.bytes)
	q.reviewFlows()
}

func (q *queue) closeReservations() {
	m := &q.memory
	m.waiting.resize(0)
	m.leases.resize(0)
	q.cache.use(reservation{}, nil)
	q.cache.records.clear()
	for _, f := range m.flows {
		f.ofBroker.resize(0)
	}
}

func (q *queue) waitingBytes() int {
	return (len(q.items)-q.leased-q.outboxes.pending)*itemBytes + q.memory.keyBytes
}

// mayLoad reports whether another message of a priority may become ready, if at most so many may be.
func (q *queue) mayLoad(priority uint8, most int) bool {
	ready := q.ready.countOf[priority]
	return ready < minReadAhead || ready < most && q.memory.waiting.cover(q.waitingBytes()+itemBytes)
}

// leaseRoom returns how many of n more leases the broker has memory for.
func (q *queue) leaseRoom(n int) int {
	r := &q.memory.leases
	switch {
	case q.outboxes.exhausted:
		return 0
	case q.leased+n <= minLeases || r.cover((q.leased+n)*itemBytes):
		return n
	case q.s.key.name == protocol.ResendSubscription: // a client that lists dead letters waits until it holds all
		return n
	}
	return max(0, max(minLeases, r.held/itemBytes)-q.leased)
}

// forget deletes a message's item.
func (q *queue) forget(i *item) {
	if i.flow != nil {
		q.dischargeOutput(i)
	}
	q.memory.keyBytes -= len(i.key)
	delete(q.items, i.offset)
}
