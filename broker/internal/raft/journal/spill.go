package journal

import (
	"os"
	"slices"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/failpoint"
)

const (
	// bulkFiles is how many bulk files hold as much as one file of rounds. They are smaller because a link keeps the
	// whole file.
	bulkFiles = 4
	// maxSpilling bounds the bulk files that are written at once. Each takes a thread; the disk serves their syncs
	// together.
	maxSpilling = 16
)

// spill is what one save writes to one bulk file.
type spill struct {
	file     *bulkFile
	offset   int64
	commands [][]byte // one behind the other
	follower bool
}

// addSpilled adds entries so that their large commands go to the replica's bulk file. It reports false, and adds
// nothing, if those are not worth a sync of their own. The index is locked.
func (b *batch) addSpilled(w *wal, node nodeID, entries []pb.Entry) bool {
	opts := &w.j.opts
	if opts.Bulky == nil || entriesSize(entries) < opts.BulkBytes {
		return false
	}
	var bulky []int
	size := int64(0)
	for i := range entries {
		if e := &entries[i]; e.Type != pb.ConfigChangeEntry && len(e.Cmd) > 0 && opts.Bulky(node.shard, e) {
			bulky, size = append(bulky, i), size+int64(len(e.Cmd))
		}
	}
	if size == 0 || size < opts.BulkBytes {
		return false
	}
	f := w.bulkFor(node)
	s, next := spill{file: f, offset: f.end, follower: w.follows(node)}, 0
	for _, i := range bulky {
		b.addRun(node, entries[next:i])
		b.addReference(node, entries[i], f)
		s.commands, next = append(s.commands, entries[i].Cmd), i+1
	}
	b.addRun(node, entries[next:])
	f.end = padded(f.end) // a sector that was acknowledged is never written again
	b.spills = append(b.spills, s)
	return true
}

// follows reports whether a replica cannot be the leader of its term, because it has not voted for itself. The index is
// locked.
func (w *wal) follows(node nodeID) bool {
	r := w.index.replicas[node]
	return r != nil && r.state.Vote != node.replica
}

// addReference adds the record of an entry whose command goes to the end of f.
func (b *batch) addReference(node nodeID, e pb.Entry, f *bulkFile) {
	ref := &reference{entry: e, id: f.id, file: f, offset: f.end, length: uint32(len(e.Cmd)), crc: checksum(e.Cmd)}
	ref.entry.Cmd = nil
	f.end += int64(ref.length)
	rec := b.add(recordEntries, node)
	rec.flags, rec.index, rec.count, rec.bulk = flagBulk, e.Index, 1, ref
	rec.putBody(ref.body())
}

// bulkFor returns the file for a replica's next large commands. A file ends when it is full and at each compaction, so
// its commands are of similar age even in a partition that is seldom busy. mu is held, and the index is locked.
func (w *wal) bulkFor(node nodeID) *bulkFile {
	compactedTo := uint64(0)
	if r := w.index.replicas[node]; r != nil {
		compactedTo = r.compactedTo
	}
	if f := w.filling[node]; f != nil {
		if f.end < w.j.opts.FileBytes/bulkFiles && f.compactedTo == compactedTo {
			return f
		}
		w.seal(f)
	}
	w.bulks++
	id := w.epoch<<32 | uint64(w.bulks)
	f := &bulkFile{id: id, path: bulkName(w.dir, id), node: node, compactedTo: compactedTo}
	w.filling[node], w.index.bulk[id] = f, f
	return f
}

// seal stops filling f. Everything that was written to it is durable, or the journal has failed. mu is held.
func (w *wal) seal(f *bulkFile) {
	if w.filling[f.node] == f {
		delete(w.filling, f.node)
	}
}

// spill makes the commands durable, and the names of their files: Inv11. mu is held.
func (w *wal) spill(spills []spill) error {
	if len(spills) == 0 {
		return nil
	}
	created := slices.ContainsFunc(spills, func(s spill) bool { return s.offset == 0 })
	defer w.j.metrics.syncing()()
	var g errgroup.Group
	g.SetLimit(maxSpilling)
	for i := range spills {
		g.Go(func() error { return w.writeBulk(&spills[i]) })
	}
	err := g.Wait()
	if err == nil && created {
		err = w.fs.SyncDir(w.dir)
	}
	if err != nil {
		return w.j.fail("write a bulk file", err)
	}
	failpoint.Hit("afterBulkBeforeRound")
	return nil
}

// writeBulk opens the file for each save. That costs little beside the sync, and saves a descriptor for each replica.
func (w *wal) writeBulk(s *spill) error {
	flag := os.O_RDWR
	if s.offset == 0 {
		flag |= os.O_CREATE | os.O_EXCL
	}
	f, err := w.fs.OpenFile(s.file.path, flag)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if err := s.writeTo(f); err != nil {
		return err
	}
	w.j.metrics.wrote(s.file.end - s.offset)
	return f.Datasync()
}

// writeTo keeps a follower's commands out of the page cache. Consumers read from the leader, so those pages would only
// cost processor time and displace the backlogs of the partitions that this broker leads.
func (s *spill) writeTo(f storefs.File) error {
	if s.follower {
		return storefs.WriteDirect(f, s.commands, s.offset)
	}
	at := s.offset
	for _, cmd := range s.commands {
		if _, err := f.WriteAt(cmd, at); err != nil {
			return err
		}
		at += int64(len(cmd))
	}
	return nil
}
