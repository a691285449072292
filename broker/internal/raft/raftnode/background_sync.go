package raftnode

import (
	"sync"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// Beyond these bounds, the step worker waits for the disk. A disk that hangs thus stops it, as Q8 requires.
const (
	maxUnsyncedBytes = 4 << 20
	maxUnsyncedAge   = 50 * time.Millisecond
)

// syncerSlot is the syncer's index in saveTimes. The step workers count from 1.
const syncerSlot = 0

// appender is the part of the journal that separates writes from syncs.
type appender interface {
	Append(updates []pb.Update) (synced bool, err error)
	Sync() error
	SlowDisk() bool
}

// backgroundSyncer lets the step worker continue while a slow disk syncs partitions' commands. The package documentation
// says what waits instead. It is safe for concurrent use.
type backgroundSyncer struct {
	node    *Node
	journal appender // nil if the storage cannot defer syncs

	mu      sync.Mutex
	syncing *syncGroup // nil if everything is durable; a goroutine runs otherwise, unless the group has failed
	next    *syncGroup // appended after the current sync began
}

// syncGroup holds the appends that share one sync.
type syncGroup struct {
	ends  []appendEnd
	bytes int
	since time.Time
	done  chan struct{}
	err   error // set before done is closed
}

// appendEnd is the last entry of an append.
type appendEnd struct {
	shard *shard
	Position
}

func (g *syncGroup) wait() error {
	if g == nil {
		return nil
	}
	<-g.done
	return g.err
}

// save writes the updates. Unless it reports that the sync is deferred, they are as durable as after SaveRaftState.
func (y *backgroundSyncer) save(updates []pb.Update, worker uint64, bytes int) (deferred bool, err error) {
	synced := true
	ends, ok := y.deferrable(updates, bytes)
	if ok {
		synced, err = y.journal.Append(updates)
	} else {
		err = y.node.logs.ILogDB.SaveRaftState(updates, worker)
	}
	switch {
	case err != nil:
		return false, err
	case synced:
		return false, y.drain() // The ledger and the barriers must learn of saves in order.
	case len(ends) > 0:
		y.enqueue(ends, bytes)
	}
	return true, nil
}

// deferrable reports whether the sync of the updates may be deferred, and where their entries end. Every such entry must
// be a partition's command, because only guardedPartition can delay its application.
func (y *backgroundSyncer) deferrable(updates []pb.Update, bytes int) (ends []appendEnd, ok bool) {
	if y.journal == nil || !y.node.cfg.SlowDisk && !y.journal.SlowDisk() || !y.hasRoom(bytes) {
		return nil, false
	}
	for i := range updates {
		u := &updates[i]
		if !pb.IsEmptySnapshot(u.Snapshot) {
			return nil, false
		} else if len(u.EntriesToSave) == 0 {
			continue
		}
		s, running := y.node.shard(u.ShardID)
		if !running || s.self != u.ReplicaID || s.id == MetaShard || !s.barrier.endsAt(u.EntriesToSave[0].Index-1) {
			return nil, false
		}
		var last *pb.Entry
		for j := range u.EntriesToSave {
			if last = &u.EntriesToSave[j]; !isCommand(last) {
				return nil, false
			}
		}
		ends = append(ends, appendEnd{s, Position{last.Term, last.Index}})
	}
	return ends, true
}

func (y *backgroundSyncer) hasRoom(bytes int) bool {
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.next != nil {
		bytes += y.next.bytes
	}
	return bytes <= maxUnsyncedBytes && (y.syncing == nil || time.Since(y.syncing.since) < maxUnsyncedAge)
}

func (y *backgroundSyncer) enqueue(ends []appendEnd, bytes int) {
	for _, e := range ends {
		e.shard.barrier.appended(e.Index)
	}
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.next == nil {
		y.next = &syncGroup{since: time.Now(), done: make(chan struct{})}
	}
	y.next.ends, y.next.bytes = append(y.next.ends, ends...), y.next.bytes+bytes
	if y.syncing == nil {
		y.syncing, y.next = y.next, nil
		go y.run(y.syncing)
	}
}

// run syncs groups until none is left. A failure is final: the journal also fails the next save, which ends the process.
func (y *backgroundSyncer) run(g *syncGroup) {
	for g != nil {
		begun := y.node.saves.begin(syncerSlot)
		g.err = y.journal.Sync()
		y.node.metrics.saved(y.node.saves.end(syncerSlot, begun), g.bytes)
		if g.err != nil {
			close(g.done)
			return
		}
		y.node.logs.ledger.synced(g.ends)
		for _, e := range g.ends {
			e.shard.barrier.synced(e.Index)
		}
		y.mu.Lock()
		close(g.done)
		g, y.syncing, y.next = y.next, y.next, nil
		y.mu.Unlock()
	}
}

func (y *backgroundSyncer) groups() (syncing, next *syncGroup) {
	y.mu.Lock()
	defer y.mu.Unlock()
	return y.syncing, y.next
}

// idle reports whether all appends are durable.
func (y *backgroundSyncer) idle() bool {
	syncing, _ := y.groups()
	return syncing == nil
}

// drain waits until all earlier appends are durable.
func (y *backgroundSyncer) drain() error {
	syncing, next := y.groups()
	if err := syncing.wait(); err != nil {
		return err
	}
	return next.wait()
}

// await waits until a replica's log is durable up to an index.
func (y *backgroundSyncer) await(s *shard, index uint64) error {
	for s.barrier.durablePart(index) < index {
		syncing, _ := y.groups()
		if err := syncing.wait(); err != nil {
			return err
		}
	}
	return nil
}
