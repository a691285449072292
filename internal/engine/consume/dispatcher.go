package consume

import (
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyscan"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/keyfilter"
)

// dispatcher follows the end of one partition's log for its filtered streams. It matches each record once against all
// their filters, and copies it to the queues of those that are attached. It never waits for a stream.
type dispatcher struct {
	m       *Manager
	p       Partition
	cache   *runCache
	wake    chan struct{} // capacity 1
	unused  chan struct{} // closed when the last stream has closed
	streams int           // guarded by Manager.mu

	mu       sync.Mutex // before Consumer.mu; guards the following and the queues
	matcher  keyfilter.Matcher[*streamQueue]
	attached map[*streamQueue]struct{}
	pos      protocol.Offset // the next to dispatch; meaningless while no queue is attached
	toWake   []*Consumer
	joined   uint64 // counts the queues that have ever been attached
}

// acquireDispatcher returns the dispatcher of a partition for one more stream, and starts it if necessary.
func (m *Manager) acquireDispatcher(p Partition, tp protocol.TopicPartition) (*dispatcher, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return nil, errClosed()
	}
	d := m.dispatchers[p]
	if d == nil {
		d = &dispatcher{
			m: m, p: p, cache: &runCache{m: m, p: p, tp: tp, loading: map[protocol.Offset]*runLoad{}},
			wake: make(chan struct{}, 1), unused: make(chan struct{}), attached: map[*streamQueue]struct{}{},
		}
		m.dispatchers[p] = d
		m.wg.Go(d.run)
	}
	d.streams++
	return d, nil
}

// release undoes acquireDispatcher.
func (d *dispatcher) release() {
	d.m.mu.Lock()
	defer d.m.mu.Unlock()
	if d.streams--; d.streams == 0 {
		delete(d.m.dispatchers, d.p)
		close(d.unused)
	}
}

func (d *dispatcher) run() {
	defer d.cache.clear()
	var progress <-chan time.Time // nil while no stream can have fallen behind the position
	var round progressRound
	for {
		var appended <-chan struct{}
		from, needed := d.position()
		if needed {
			appended = d.p.Appended()
			if _, next := d.p.Bounds(); from < next {
				d.dispatch(from)
				wait.Signal(d.wake)
				if appended = nil; progress == nil {
					progress = time.After(d.m.cfg.ProgressInterval)
				}
			}
		}
		select {
		case <-d.wake:
		case <-appended:
			if err := replicaError(d.p, from); err != nil {
				d.fail(from, err)
			}
		case <-progress:
			if progress = nil; d.reportProgress(&round) {
				progress = time.After(round.pause)
			}
		case <-d.unused:
			return
		case <-d.m.ctx.Done():
			d.detachAll(func(q *streamQueue) { q.c.End(errClosed()) })
			return
		}
	}
}

// position returns the next offset to dispatch, and whether any queue is attached.
func (d *dispatcher) position() (protocol.Offset, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.pos, len(d.attached) > 0
}

// dispatch passes on one run of records.
func (d *dispatcher) dispatch(from protocol.Offset) {
	run, _, err := d.cache.get(from, d.m.cfg.ChunkBytes)
	if err != nil {
		d.fail(from, err)
		return
	}
	d.mu.Lock()
	defer d.unlockAndWake()
	if d.pos != from { // all queues left during the read, and another one came
		return
	}
	var r *keyscan.Record
	enqueue := func(q *streamQueue) { q.add(r) }
	records := run.From(from)
	for i := range records {
		r = &records[i]
		d.pos = r.Offset
		d.matcher.Match(&r.Record, enqueue)
	}
	d.pos = run.Next
}

// unlockAndWake wakes the streams only after unlocking, because the first thing they do is to take the lock.
func (d *dispatcher) unlockAndWake() {
	toWake := d.toWake
	d.toWake = nil
	d.mu.Unlock()
	for _, c := range toWake {
		wait.Signal(c.wake)
	}
}

// fail handles an error of the log. If the records have been removed, each stream finds its own way on.
func (d *dispatcher) fail(from protocol.Offset, err error) {
	if pos, _ := d.position(); pos != from {
		return
	}
	if from < d.p.TailStart() {
		d.detachAll(func(*streamQueue) {})
		return
	}
	e := readError(from, err)
	d.detachAll(func(q *streamQueue) { q.c.End(e) })
}

func (d *dispatcher) detachAll(before func(*streamQueue)) {
	d.mu.Lock()
	defer d.unlockAndWake()
	for q := range d.attached {
		before(q)
		q.evict()
	}
}
