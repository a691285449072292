package access

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/fairrate"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// burst is how much an account may use at once after it was quiet: what its rate gives in that time.
const burst = time.Second

// A publisher that is held back fills its batches, and a full one may be hours of its quota. Many small ones would hold up other clients, since each
// costs an fsync on every replica; so would large ones, which take a file and an fsync of their own.
const (
	fewBatches  = 5  // a second
	manyBatches = 40 // a second, rather than larger ones than plainBatch
	plainBatch  = 96 << 10
)

// BatchSize returns up to how many bytes and records a batch suits a quota; 0: any.
func BatchSize(q *wire.Quota) (bytes, records uint32) {
	share := func(rate, batches uint64) uint32 {
		if rate == 0 {
			return 0
		}
		return uint32(min(max(rate/batches, 1), math.MaxUint32))
	}
	bytes = min(share(q.PublishRate(), fewBatches), max(plainBatch, share(q.PublishRate(), manyBatches)))
	return bytes, share(q.RecordsPerSecond, fewBatches)
}

func hasRate(q *wire.Quota) bool {
	return q.PublishRate() != 0 || q.ConsumeRate() != 0 || q.RecordsPerSecond != 0
}

// Meters count what accounts use on this broker. The zero value is ready.
type Meters struct {
	mu sync.Mutex
	// by has the accounts that are here, and those that were and have a rate: to connect again must not cancel a debt. Guarded by mu.
	by map[string]*accountMeter
}

// Meter charges the traffic of one connection to its account. The connections that are over the account's rate share it
// equally, and each pauses only for its own traffic.
type Meter struct {
	*accountMeter
	// inherited is the debt that closed connections had left when this one joined. It waits for that too, or a client could
	// evade its quota by reconnecting.
	inherited [rates]fairrate.Mark
}

// The rates that a quota limits.
const (
	publishedBytes = iota
	publishedRecords
	consumedBytes
	rates
)

// accountMeter counts what one account uses on this broker.
type accountMeter struct {
	growing     chan struct{} // holds one while a topic of the account is created or grows
	connections int           // without the optional ones; guarded by Meters.mu
	holders     int           // connections, and clients that other brokers relay; guarded by Meters.mu
	optional    []*func()     // closes each of the connections that make room for others, oldest first; guarded by Meters.mu

	mu       sync.Mutex                     // guards the following
	buckets  [rates]fairrate.Bucket[*Meter] // the user nil stands for all closed connections
	used     Traffic
	overhead [rates]int // bytes that the next traffic of any connection pays for

	reachedBytes, reachedRecords, reachedConnections reachedLimit
	reachedDirection                                 [rates]reachedLimit
}

// Traffic is what an account has moved while it had a rate to keep.
type Traffic struct {
	PublishedBytes, PublishedRecords, ConsumedBytes uint64
	Paused                                          time.Duration // how long its streams had to wait, together
}

// Usage is what an account uses on this broker.
type Usage struct {
	Connections int
	Traffic
}

// Join counts a connection of an account, until left is called. It reports false, and counts nothing, if there are most already; 0: no bound.
//
// A connection is optional if evict is not nil. At the bound, one that is not optional takes the place of the newest optional one,
// whose evict must then close it without blocking.
func (m *Meters) Join(account string, most int, evict func()) (meter *Meter, left func(), ok bool) {
	m.mu.Lock()
	evicted := func() {}
	defer func() {
		m.mu.Unlock()
		evicted()
	}()
	if meter := m.by[account]; meter != nil && most > 0 && meter.connections+len(meter.optional) >= most {
		if evict != nil {
			return nil, nil, false
		}
		if meter.connections >= most {
			meter.noteRefusal(most)
			return nil, nil, false
		}
		last := len(meter.optional) - 1
		evicted = *meter.optional[last]
		meter.optional = slices.Delete(meter.optional, last, last+1)
	}
	if evict == nil {
		meter, left = m.hold(account, 1)
		return meter, left, true
	}
	meter, release := m.hold(account, 0)
	meter.optional = append(meter.optional, &evict)
	return meter, func() {
		m.mu.Lock()
		meter.optional = slices.DeleteFunc(meter.optional, func(f *func()) bool { return f == &evict })
		m.mu.Unlock()
		release()
	}, true
}

// JoinRelayed is Join for a client of another broker, where its connection counts.
func (m *Meters) JoinRelayed(account string) (meter *Meter, left func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.hold(account, 0)
}

// hold is called with mu held.
func (m *Meters) hold(account string, connections int) (*Meter, func()) {
	meter := m.by[account]
	if meter == nil {
		if m.by == nil {
			m.by = map[string]*accountMeter{}
		}
		meter = &accountMeter{growing: make(chan struct{}, 1)}
		m.by[account] = meter
	}
	meter.holders++
	meter.connections += connections
	own := meter.inherit(nil)
	return own, sync.OnceFunc(func() {
		own.leaveDebts()
		m.mu.Lock()
		defer m.mu.Unlock()
		meter.connections -= connections
		if meter.holders--; meter.holders == 0 && meter.traffic() == (Traffic{}) {
			delete(m.by, account)
		}
	})
}

// Sweep forgets the accounts that are not here and have no rate any more.
func (m *Meters) Sweep(t *Table) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.by, func(account string, meter *accountMeter) bool {
		r, known := t.Find(account)
		return meter.holders == 0 && (!known || !hasRate(&r.Quota))
	})
}

// Each calls f for each account that has a meter.
func (m *Meters) Each(f func(account string, u Usage)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for account, meter := range m.by {
		f(account, Usage{meter.connections + len(meter.optional), meter.traffic()})
	}
}

func (m *accountMeter) traffic() Traffic {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.used
}

// Use counts what a stream has moved and returns how long it must pause before it goes on. With nothing moved, that is the debt of the connection.
type Use func(m *Meter, q *wire.Quota, bytes, records int, now time.Time) time.Duration

var _, _ Use = (*Meter).Published, (*Meter).Consumed

// Published is the Use of publishers.
func (m *Meter) Published(q *wire.Quota, bytes, records int, now time.Time) time.Duration {
	if q.PublishRate() == 0 && q.RecordsPerSecond == 0 {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used.PublishedBytes += uint64(bytes)
	m.used.PublishedRecords += uint64(records)
	return max(m.byteLimit(publishedBytes, q.PublishBytesPerSecond).note(q.PublishRate(), now, m.use(publishedBytes, bytes, q.PublishRate(), now)),
		m.reachedRecords.note(q.RecordsPerSecond, now, m.use(publishedRecords, records, q.RecordsPerSecond, now)))
}

// Consumed is the Use of consumers, whose records no quota counts.
func (m *Meter) Consumed(q *wire.Quota, bytes, _ int, now time.Time) time.Duration {
	if q.ConsumeRate() == 0 {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used.ConsumedBytes += uint64(bytes)
	return m.byteLimit(consumedBytes, q.ConsumeBytesPerSecond).note(q.ConsumeRate(), now, m.use(consumedBytes, bytes, q.ConsumeRate(), now))
}

// AddOverhead counts bytes that a coordinator has written for the account. Kafka clients reach a coordinator over a
// connection that never pauses, where a debt would grow without bound. The account's next records therefore pay for
// these bytes, up to one second of the rate.
func (m *Meter) AddOverhead(q *wire.Quota, published, consumed int) {
	if !hasRate(q) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used.PublishedBytes += uint64(published)
	m.used.ConsumedBytes += uint64(consumed)
	m.overhead[publishedBytes] = int(min(uint64(m.overhead[publishedBytes]+published), q.PublishRate()))
	m.overhead[consumedBytes] = int(min(uint64(m.overhead[consumedBytes]+consumed), q.ConsumeRate()))
}

// LockTopics waits until no other topic of the account is being created or enlarged on this broker, because its share
// of the quota is not known until then. Unless there is an error, the caller must call unlock.
func (m *Meter) LockTopics(ctx context.Context) (unlock func(), err error) {
	select {
	case m.growing <- struct{}{}:
		return func() { <-m.growing }, nil
	case <-ctx.Done():
		return nil, protocol.Errorf(protocol.CodeOverloaded, "too many concurrent topic creations for this account")
	}
}

// Paused counts how long a stream has paused.
func (m *Meter) Paused(d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used.Paused += d
}

// use charges n to one of the rates, and returns the connection's pause. It is called with mu held.
func (m *Meter) use(rate, n int, perSecond uint64, now time.Time) time.Duration {
	b := &m.buckets[rate]
	b.Advance(now, float64(perSecond), burst)
	if n > 0 {
		n, m.overhead[rate] = n+m.overhead[rate], 0
	}
	return b.Delay(max(b.Charge(m, float64(n)), m.inherited[rate]))
}

// Snapshot returns a meter whose pause ends when the connection's present debt is paid. A stream waits on it, so that the
// later traffic of other streams cannot starve it. Nothing may be charged to it.
func (m *Meter) Snapshot() *Meter {
	s := m.inherit(m)
	for i, mark := range m.inherited {
		s.inherited[i] = max(s.inherited[i], mark)
	}
	return s
}

// inherit returns a new meter that waits for the present debt of another.
func (m *accountMeter) inherit(from *Meter) *Meter {
	m.mu.Lock()
	defer m.mu.Unlock()
	heir := &Meter{accountMeter: m}
	for i := range m.buckets {
		heir.inherited[i] = m.buckets[i].Charge(from, 0)
	}
	return heir
}

func (m *Meter) leaveDebts() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range m.buckets {
		m.buckets[i].Transfer(m, nil)
	}
}
