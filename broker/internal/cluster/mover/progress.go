package mover

import (
	"maps"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
)

// Progress is how far a move is that this broker makes.
type Progress struct {
	Step  string        // what it did last or waits for, for people
	Since time.Duration // since this broker took it up
	Last  uint64        // index of the last entry of the shard's log
	Match uint64        // up to which the new replica says it has the log; 0: it has not said, or there is none
}

// progressTable are what can be told of the moves that this broker makes: one entry for each, until keep drops it. Safe for concurrent use.
type progressTable struct {
	mu sync.Mutex
	of map[uint64]*progressEntry // by move; guarded by mu
}

type progressEntry struct {
	since time.Time
	step  string
	match uint64    // of the new replica, when it last grew
	moved time.Time // then, or when a snapshot was last being sent; zero: neither was seen
}

func newProgressTable() *progressTable { return &progressTable{of: make(map[uint64]*progressEntry)} }

// take notes that a move is made here from now on.
func (n *progressTable) take(move uint64, now time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.of[move] == nil {
		n.of[move] = &progressEntry{since: now, step: "taken up"}
	}
}

// step notes what a move that was taken waits for or got.
func (n *progressTable) step(move uint64, step string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if o := n.of[move]; o != nil {
		o.step = step
	}
}

// idle takes in how much of the log the new replica of a move has, and whether snapshots are being sent, and returns for how long
// neither has changed anything.
func (n *progressTable) idle(move, match uint64, sending bool, now time.Time) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	o := n.of[move]
	if o == nil {
		return 0
	}
	if sending || match > o.match || o.moved.IsZero() {
		o.match, o.moved = match, now
	}
	return now.Sub(o.moved)
}

// get returns what is known of a move.
func (n *progressTable) get(move uint64) (progressEntry, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if o := n.of[move]; o != nil {
		return *o, true
	}
	return progressEntry{}, false
}

// keep drops the moves that are not made here any more.
func (n *progressTable) keep(wanted func(move uint64) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.of, func(m uint64, _ *progressEntry) bool { return !wanted(m) })
}

// Progress tells how far a move is. ok is false if it is not made here, or was not looked at yet. It may be called from any goroutine.
func (m *Mover) Progress(mv meta.Moving) (p Progress, ok bool) {
	n, ok := m.notes.get(mv.ID)
	if !ok {
		return Progress{}, false
	}
	p = Progress{Step: n.step, Since: time.Since(n.since)}
	p.Last, _ = m.cfg.Raft.LastIndex(mv.Shard)
	if mv.Add.Broker != 0 {
		p.Match, _, _ = m.cfg.Raft.Progress(mv.Shard, mv.Add.ReplicaID)
	}
	return p, true
}
