package overload

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	modelRecord = 1000     // bytes
	modelRate   = 20 << 20 // bytes per second that the model's disk writes
	modelWindow = 50 * time.Millisecond
	modelStep   = 2 * time.Millisecond
)

// model is a broker with group commit, and its clients, in simulated time. A commit takes all batches that are queued,
// and lasts for one fsync plus their size at modelRate.
type model struct {
	gate *Gate
	ctx  context.Context
	wg   sync.WaitGroup
	wake chan struct{}

	mu        sync.Mutex // guards the following, and all producers
	fsync     time.Duration
	pause     time.Duration // added to the next commit
	notices   Notices
	producers []*producer
	queue     []modelBatch
	results   [classes]result
}

type modelBatch struct {
	ticket  *Ticket
	records []modelEntry
	from    *producer
}

type modelEntry struct {
	class int
	at    time.Time
}

type result struct {
	shed      int
	latencies []time.Duration
}

func (r *result) p99() time.Duration {
	slices.Sort(r.latencies)
	return r.latencies[len(r.latencies)*99/100]
}

// client is a connection, and what has become of its records.
type client struct {
	account    string
	connection uint64
	result
}

// producer is a stream with the SDK's bounds: 16 batches of 256 records in flight, and a buffer of 8000 records.
type producer struct {
	load  map[int]float64 // by class, as parts of modelRate
	obeys bool
	*client
	buffer   []modelEntry
	inFlight int
	wake     chan struct{}
}

func newModel(t *testing.T, fsync time.Duration) *model {
	ctx, cancel := context.WithCancel(t.Context())
	m := &model{gate: New(Config{}), ctx: ctx, wake: make(chan struct{}, 1), fsync: fsync}
	m.wg.Go(m.commit)
	m.wg.Go(m.followNotices)
	t.Cleanup(func() {
		cancel()
		m.wg.Wait()
		m.gate.Close()
	})
	return m
}

func (m *model) set(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

func (m *model) await(wake <-chan struct{}) bool {
	select {
	case <-wake:
		return true
	case <-m.ctx.Done():
		return false
	}
}

func (m *model) followNotices() {
	for {
		n, changed := m.gate.Notices()
		m.set(func() { m.notices = n })
		if !m.await(changed) {
			return
		}
	}
}

// endLoad stops the producers, and discards what they have not sent.
func (m *model) endLoad() {
	m.set(func() {
		for _, p := range m.producers {
			p.load, p.buffer = nil, nil
		}
	})
}

func (m *model) commit() {
	for m.await(m.wake) {
		var group []modelBatch
		var took time.Duration
		m.set(func() { group, took, m.queue, m.pause = m.queue, m.fsync+m.pause, nil, 0 })
		for _, b := range group {
			took += time.Duration(len(b.records)) * modelRecord * time.Second / modelRate
		}
		if len(group) > 0 && !wait.For(m.ctx, took) {
			return
		}
		for _, b := range group {
			b.ticket.End(true)
			m.set(func() {
				for _, r := range b.records {
					m.results[r.class].latencies = append(m.results[r.class].latencies, time.Since(r.at))
					b.from.latencies = append(b.from.latencies, time.Since(r.at))
				}
				b.from.inFlight--
			})
			wait.Signal(b.from.wake)
		}
	}
}

func (m *model) produce(obeys bool, load map[int]float64) { m.connect("", 4, obeys, load) }

// connect starts a connection whose streams together offer a load.
func (m *model) connect(account string, streams int, obeys bool, load map[int]float64) *client {
	c := &client{account: account, connection: uint64(len(m.producers) + 1)}
	for partition := range protocol.Partition(streams) {
		p := &producer{client: c, load: load, obeys: obeys, wake: make(chan struct{}, 1)}
		m.set(func() { m.producers = append(m.producers, p) })
		random := rand.New(rand.NewPCG(uint64(partition), 1))
		m.wg.Go(func() { m.send(p, partition) })
		m.wg.Go(func() {
			for wait.For(m.ctx, modelStep) {
				m.set(func() { m.offer(p, random, modelStep.Seconds()*modelRate/modelRecord/float64(streams)) })
				wait.Signal(p.wake)
			}
		})
	}
	return c
}

// offer generates the records of one step, and fails those that the notice or a full buffer does not allow.
func (m *model) offer(p *producer, random *rand.Rand, atCapacity float64) {
	n := m.notices.For(p.connection)
	for class, part := range p.load {
		for range int(part*atCapacity*2*random.Float64() + random.Float64()) {
			shed := n.Active() && (class > int(n.Class) || class == int(n.Class) && random.IntN(100) < int(n.ReducePercent))
			if len(p.buffer) > 0 && time.Since(p.buffer[0].at) > modelWindow { // as the SDK's window does
				shed = shed || n.Active() && class == int(n.Class) || class > slices.Min(slices.Collect(maps.Keys(p.load)))
			}
			if shed && p.obeys || len(p.buffer) >= 8000 {
				m.results[class].shed++
				p.shed++
			} else {
				p.buffer = append(p.buffer, modelEntry{class, time.Now()})
			}
		}
	}
}

func (m *model) send(p *producer, partition protocol.Partition) {
	var flow Flow
	for {
		b := modelBatch{from: p}
		m.set(func() {
			if n := min(len(p.buffer), 256); n > 0 && p.inFlight < 16 {
				b.records, p.buffer, p.inFlight = p.buffer[:n], p.buffer[n:], p.inFlight+1
			}
		})
		if len(b.records) == 0 {
			if !m.await(p.wake) {
				return
			}
			continue
		}
		var err error
		r := Request{Flow: &flow, Partition: protocol.TopicPartition{Partition: partition}, Bytes: len(b.records) * modelRecord}
		r.Account, r.Connection = p.account, p.connection
		b.ticket, err = m.gate.Admit(m.ctx, r, func() (mix Mix) {
			for _, r := range b.records {
				mix[r.class] += modelRecord
			}
			return mix
		})
		if err != nil {
			return
		}
		m.set(func() { m.queue = append(m.queue, b) })
		wait.Signal(m.wake)
	}
}

// run lets time pass, and returns the results of that time and the goodput as a part of modelRate.
func (m *model) run(d time.Duration) (results *[classes]result, goodput float64) {
	m.set(func() {
		m.results = [classes]result{}
		for _, p := range m.producers {
			p.result = result{}
		}
	})
	time.Sleep(d)
	m.set(func() { results = new(m.results) })
	for _, r := range results {
		goodput += float64(len(r.latencies)) * modelRecord / modelRate / d.Seconds()
	}
	return results, goodput
}
