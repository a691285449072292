package journal

import (
	"fmt"
	"sync"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// index knows where everything of one WAL is. mu guards all of it, the live counters of files included; it is never
// held during I/O. It is changed only by put, which live use and recovery share, and by compactTo.
type index struct {
	mu       sync.RWMutex
	replicas map[nodeID]*replica
	bulk     map[uint64]*bulkFile // by id
	arena    arena
}

// replica is what is known of one.
type replica struct {
	node        nodeID
	log         extents
	compactedTo uint64 // entries up to here are not needed
	state       pb.State
	snapshot    []byte // marshalled; nil: none
	snapshotAt  uint64 // its index
	bootstrap   []byte // marshalled; nil: none

	// change is at or above each membership change in the log that is not known to be committed.
	change       uint64
	compactDirty bool // compactedTo is in no record yet; it goes along with the replica's next round
	erases       bool // see Journal.EraseCompacted

	newest [recordTypes]place // of the state, snapshot and bootstrap records; no other is missed with its file
	damage error              // what recovery found to be impossible
}

// place is where a record is.
type place struct {
	file   *file // nil: nowhere
	length int64
}

// record is a recordHeader with its place. The body is one of entries, state and body, or is only in the file.
type record struct {
	recordHeader
	entries []pb.Entry
	state   pb.State
	body    []byte
	change  uint64     // entries: the last membership change, 0: none
	bulk    *reference // with flagBulk

	file   *file
	offset int64  // of the body in file
	at     uint64 // 1 + position of the body in the arena, 0: it is not there
}

func (ix *index) replica(node nodeID) *replica {
	r := ix.replicas[node]
	if r == nil {
		r = &replica{node: node}
		ix.replicas[node] = r
	}
	return r
}

// putAll makes the records of a round part of the index. A run of relocated entries goes in at once: it may lie below many newer
// extents, which would move for each. mu is held.
func (ix *index) putAll(records []record) {
	for len(records) > 0 {
		n := 1
		if records[0].typ != recordRelocated {
			ix.put(&records[0])
		} else {
			for n < len(records) && records[n].follows(&records[n-1]) {
				n++
			}
			ix.putRelocated(records[:n])
		}
		records = records[n:]
	}
}

// follows reports whether rec holds relocated entries as before does, those behind its.
func (rec *record) follows(before *record) bool {
	return rec.typ == recordRelocated && rec.node == before.node && rec.index == before.index+uint64(before.count)
}

func (ix *index) putRelocated(records []record) {
	r := ix.replica(records[0].node)
	run := make([]extent, 0, len(records))
	for i := range records {
		r.change = max(records[i].change, r.change)
		if e := records[i].extent(); e.last > r.compactedTo {
			run = append(run, e)
		}
	}
	if len(run) > 0 {
		r.log.overlay(run)
	}
	r.log.dropTo(r.compactedTo)
}

// put makes any other record part of the index. mu is held.
func (ix *index) put(rec *record) {
	if rec.typ == recordRemoved {
		if r := ix.replicas[rec.node]; r != nil {
			r.release()
			delete(ix.replicas, rec.node)
		}
		return
	}
	r := ix.replica(rec.node)
	switch rec.typ {
	case recordEntries:
		if rec.flags&flagReset != 0 {
			r.log.truncate(0)
		}
		r.log.truncate(rec.index)
		r.log.push(rec.extent())
		r.change = max(rec.change, min(r.change, rec.index-1))
	case recordState:
		r.state = rec.state
		r.imply()
	case recordSnapshot:
		r.putSnapshot(rec)
	case recordBootstrap:
		r.bootstrap = rec.body
	case recordCompacted:
		r.compactTo(rec.index)
		r.compactDirty = r.compactedTo > rec.index
	}
	r.log.dropTo(r.compactedTo) // of an extent that reached above it, what is below may be all that is left
	switch rec.typ {
	case recordState, recordSnapshot, recordBootstrap:
		r.move(rec.typ, place{rec.file, recordHeaderBytes + int64(rec.length)})
	}
}

func (r *replica) putSnapshot(rec *record) {
	if rec.flags&flagReset != 0 {
		r.log.truncate(0)
	}
	if rec.flags&flagInstalled != 0 {
		r.log.truncate(rec.index + 1)
	}
	r.snapshot, r.snapshotAt = rec.body, rec.index
	r.imply()
}

// imply commits what the snapshot holds: Inv7. A replica without a state has not been told a term and stays without.
func (r *replica) imply() {
	if !pb.IsEmptyState(r.state) {
		r.state.Commit = max(r.state.Commit, r.snapshotAt)
	}
}

// move notes where the newest record of a type is.
func (r *replica) move(typ recordType, to place) {
	if old := r.newest[typ]; old.file != nil {
		old.file.live -= old.length
	}
	r.newest[typ] = to
	if to.file != nil {
		to.file.live += to.length
	}
}

// release gives up everything that the replica keeps alive.
func (r *replica) release() {
	r.log.truncate(0)
	for typ := range r.newest {
		r.move(recordType(typ), place{})
	}
}

// compactTo drops the entries up to index.
func (r *replica) compactTo(index uint64) {
	if index <= r.compactedTo {
		return
	}
	r.compactedTo, r.compactDirty = index, true
	r.log.dropTo(index)
}

// check finds out whether Dragonboat can start on what was recovered; its own checks are panics.
func (r *replica) check() error {
	first, last := r.log.first(), r.log.last()
	switch {
	case r.log.len() > 0 && r.snapshot != nil && first > r.snapshotAt+1:
		return fmt.Errorf("the log begins at %d, the snapshot ends at %d", first, r.snapshotAt)
	case pb.IsEmptyState(r.state):
		return nil
	case r.state.Commit > max(last, r.snapshotAt):
		return fmt.Errorf("entries up to %d are committed, the snapshot ends at %d and the log at %d",
			r.state.Commit, r.snapshotAt, last)
	}
	return nil
}
