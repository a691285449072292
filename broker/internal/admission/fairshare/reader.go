package fairshare

import (
	"sync/atomic"
	"time"
)

const (
	// minBusy is the part of the time in which the broker must be working for a reader. If it is less, the broker often
	// waits for the reader's credit or next request, so the reader is slow by its own choice.
	minBusy = 2.0 / 3
	// rewindTicks is how long a partition remembers how far a reader was, and that it has rewound.
	rewindTicks = int(10 * time.Minute / tick)
	// maxNames bounds the names that a partition remembers. Publishers are not paced for further ones.
	maxNames = 1024
)

// Name identifies a reader across its streams and connections.
type Name struct {
	Account      string
	Subscription string
	Client       string // set only without a subscription
}

// Reader is one stream or connection that reads. It is safe for concurrent use.
type Reader struct {
	busy atomic.Int64 // nanoseconds
	owed atomic.Int64 // bytes that the limit on readers has yet to charge
}

// Busy records time that the broker has spent reading and sending for the reader.
func (r *Reader) Busy(d time.Duration) { r.busy.Add(int64(d)) }

// readerMemory is what a partition remembers of a name that has been behind. It outlasts streams, pauses and cycles.
type readerMemory struct {
	furthest int64 // the highest position
	count    int
	proven   bool // it has passed a trial, and has been gaining since
	silent   int  // ticks since the last delivery
	calm     int  // ticks since the last rewind
}

// begin records the position at which a reader starts, or to which it has gone back.
func (w *readerMemory) begin(position int64) {
	if position < w.furthest {
		w.count, w.calm, w.proven = w.count+1, 0, false
	}
}

// age counts a tick, and reports whether the name can be forgotten.
func (w *readerMemory) age() bool {
	if w.calm++; w.calm > rewindTicks {
		w.count = 0
	}
	w.silent++
	return w.silent > rewindTicks
}

// delivered records a reader's position, and reports whether the limit on readers applies to it.
func (p *partition) delivered(reader *Reader, name Name, position int64) (limited bool) {
	p.read.Store(true)
	behind := position < p.old.Load()
	if !behind && !p.tracks.Load() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.readers[reader]
	if r == nil && !behind {
		return false
	}
	if r == nil || position < r.latest {
		r = p.track(reader, name, position)
	}
	r.latest, r.silent = position, 0
	if w := r.memory; w != nil {
		w.furthest, w.silent = max(w.furthest, position), 0
	}
	return behind && !r.served
}

// hasReaders reports whether the partition was read since the last call, or remembers a reader that was behind.
func (p *partition) hasReaders() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.read.Swap(false) || len(p.readers)+len(p.names) > 0
}

// track begins to measure a reader, and forgets its earlier progress; mu is held.
func (p *partition) track(reader *Reader, name Name, position int64) *progress {
	if p.readers == nil {
		p.readers, p.names = map[*Reader]*progress{}, map[Name]*readerMemory{}
	}
	if p.names[name] == nil && len(p.names) < maxNames {
		p.names[name] = &readerMemory{}
	}
	r := &progress{memory: p.names[name]}
	if r.memory != nil {
		r.memory.begin(position)
		r.repeatsTo = r.memory.furthest
	}
	p.readers[reader] = r
	p.tracks.Store(true)
	return r
}

// sampleReaders adds the readers' progress to their histories, and forgets those that are not behind; mu is held.
func (p *partition) sampleReaders() {
	for reader, r := range p.readers {
		r.history.add(r.latest)
		r.busy.add(reader.busy.Load())
		if r.memory != nil && !p.behind(r) {
			r.memory.proven = false
		}
		if r.silent++; r.silent > window || !r.served && !p.behind(r) {
			delete(p.readers, reader)
		}
	}
	p.tracks.Store(len(p.readers) > 0)
	for name, w := range p.names {
		if w.age() {
			delete(p.names, name)
		}
	}
}

// eligible reports whether publishers may be paced for r. A reader must be waiting for the broker, and must be reading
// records for the first time. One rewind is forgiven, because a consumer that restarts repeats what it had not committed.
func (r *progress) eligible(m *moment) bool {
	if r.replica {
		return true
	}
	firstTime := r.memory != nil && r.memory.count <= 1 && r.latest >= r.repeatsTo
	return firstTime && r.waitsForBroker(m) && !m.readsDominate
}

// remember records whether a reader needs no further trial. On a busy machine, rates vary so much that many trials fail
// by chance, and the reader would lose between them what it has gained.
func (r *progress) remember(proven bool) {
	if r.memory != nil {
		r.memory.proven = proven
	}
}

func (r *progress) waitsForBroker(m *moment) bool {
	return r.replica || time.Duration(r.busy.growth()).Seconds() >= minBusy*m.seconds
}
