package raftnode

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/trunkline/trunkline/broker/internal/raft/journal"
	"github.com/trunkline/trunkline/internal/wait"
)

// Raft compacts its logs as it would without an archive, and only the journal postpones the removal. Releasing entries
// later therefore needs no snapshot, and wakes no replica.

// Errors of [Ledger.Await] and [Ledger.Commands].
var (
	ErrOverwritten = errors.New("another entry was committed at that index")
	ErrGone        = errors.New("the Raft log no longer has those entries")
	ErrRewound     = errors.New("the Raft log belongs to another history")
)

// commandsBytes bounds what Commands reads at once.
const commandsBytes = 256 << 10

// RemoveEntriesTo implements raftio.ILogDB.
func (db *timedLogDB) RemoveEntriesTo(shard, replica, index uint64) error {
	if l := db.ledger; l != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		if log := l.logs[shard]; log != nil && log.Replica == replica {
			log.Compacted = max(log.Compacted, index)
			l.touch(log)
			l.removeArchived(shard, log)
			return nil
		}
	}
	return db.ILogDB.RemoveEntriesTo(shard, replica, index)
}

// remove drops the entries up to an index. It is called with mu held, and costs no I/O.
func (l *Ledger) remove(shard uint64, log *ledgerLog, index uint64) {
	if index > log.removed {
		log.removed = index
		_ = l.node.logs.ILogDB.RemoveEntriesTo(shard, log.Replica, index) // a failed journal also fails the next save
	}
	if log.removed < log.Compacted {
		l.retained[shard] = log
	} else {
		delete(l.retained, shard)
	}
}

func (l *Ledger) removeArchived(shard uint64, log *ledgerLog) {
	if l.node.cfg.DiskLow != nil && l.node.cfg.DiskLow() {
		l.remove(shard, log, log.Compacted)
		return
	}
	l.remove(shard, log, min(log.Compacted, max(log.archived, 1)-1))
}

// Trim drops the retained entries below the index that archived returns for their shard. If more than limit bytes
// remain, it also drops the oldest entries of the largest logs. It returns the bytes that are still retained.
func (l *Ledger) Trim(archived func(shard uint64) uint64, limit uint64) (total uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	sizes := make(map[uint64]uint64, len(l.retained))
	for shard, log := range l.retained {
		log.archived = archived(shard)
		l.removeArchived(shard, log)
		_, sizes[shard] = l.size(shard, log)
		total += sizes[shard]
	}
	for total > limit {
		var largest uint64
		for shard, size := range sizes {
			if size > sizes[largest] {
				largest = shard
			}
		}
		log := l.logs[largest]
		entries, _ := l.size(largest, log)
		l.remove(largest, log, log.Compacted-entries/2)
		total -= sizes[largest]
		_, sizes[largest] = l.size(largest, log)
		total += sizes[largest]
	}
	return total
}

// size returns how much of a log Raft has given up. It is called with mu held.
func (l *Ledger) size(shard uint64, log *ledgerLog) (entries, bytes uint64) {
	j, ok := l.node.logs.ILogDB.(*journal.Journal)
	if !ok || log == nil || log.removed >= log.Compacted {
		return 0, 0
	}
	return j.LogSize(shard, log.Replica, log.Compacted)
}

// liveSize is journal.Journal.LogSize without the retained entries, which another compaction would not free.
func (l *Ledger) liveSize(j *journal.Journal, s *shard, upTo uint64) (entries, bytes uint64) {
	if l == nil {
		return j.LogSize(s.id, s.self, upTo)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	entries, bytes = j.LogSize(s.id, s.self, upTo)
	retainedEntries, retainedBytes := l.size(s.id, l.retained[s.id])
	return entries - min(entries, retainedEntries), bytes - min(bytes, retainedBytes)
}

// Applied returns the last entry of any kind that the local replica of a shard has applied. ok is false unless the
// replica runs or sleeps, without a fence.
func (l *Ledger) Applied(shard uint64) (index uint64, ok bool) {
	s, runs := l.node.shard(shard)
	if sleepers := l.node.sleepers.Load(); !runs && sleepers != nil && !l.node.Fenced(shard) {
		return (*sleepers).SleepsAt(shard)
	}
	healthy := runs && !s.failed.Load() && s.internals.Load() != nil
	if !healthy || l.node.Fenced(shard) {
		return 0, false
	}
	return s.internals.Load().machine.GetLastApplied(), true
}

// Await returns nil once the local replica of a shard has applied exactly this entry.
func (l *Ledger) Await(ctx context.Context, shard uint64, p Position) error {
	for pause := time.Millisecond; ; pause = min(2*pause, 50*time.Millisecond) {
		applied, ok := l.Applied(shard)
		if !ok {
			return ErrStopped
		}
		l.mu.Lock()
		log := l.logs[shard]
		saved := log != nil && !log.Last.Before(p) // a received snapshot may be applied before it is recorded
		l.mu.Unlock()
		if applied >= p.Index && saved {
			break
		}
		if !wait.For(ctx, pause) {
			return fmt.Errorf("entry %d is not committed: %w", p.Index, ctx.Err())
		}
	}
	switch term, known := l.term(shard, p.Index); {
	case !known:
		return ErrGone
	case term != p.Term:
		return ErrOverwritten
	}
	return nil
}

func (l *Ledger) term(shard, index uint64) (term uint64, known bool) {
	db := l.node.logs
	replica, _ := db.stored.replica(shard)
	if ss, err := db.GetSnapshot(shard, replica); err == nil && ss.Index == index {
		return ss.Term, true
	}
	e, ok := db.entry(shard, replica, index)
	return e.Term, ok
}

// Commands calls visit with each command above after and up to last, which must be applied here. If after has a term,
// and the log has another one at that index, the error is ErrRewound.
func (l *Ledger) Commands(shard uint64, after Position, last uint64, visit func(index uint64, cmd []byte) error) error {
	if term, known := l.term(shard, after.Index); known && after.Term != 0 && term != after.Term {
		return ErrRewound
	}
	replica, _ := l.node.logs.stored.replica(shard)
	var entries []pb.Entry
	for next := after.Index + 1; next <= last; next += uint64(len(entries)) {
		var err error
		entries, _, err = l.node.logs.ILogDB.IterateEntries(entries[:0], 0, shard, replica, next, last+1, commandsBytes)
		if err != nil && !IsDamage(err) {
			return err
		}
		if len(entries) == 0 {
			return errors.Join(ErrGone, err)
		}
		for i := range entries {
			if e := &entries[i]; isCommand(e) {
				if err := visit(e.Index, e.Cmd[commandAt:]); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
