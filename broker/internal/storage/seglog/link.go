package seglog

import (
	"fmt"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/protocol/batch"
)

// linking is what the writer knows of the active segment's links.
type linking struct {
	source  string // the file that its newest link names; "": none, or not known
	unsaved []ref  // not in the .ref file yet
	saved   int64  // bytes of that file
}

// Link is AppendAt of a batch that is on the disk already, unstamped, and is not written again: the segment takes a hard link to its
// file. These bytes must be durable and never change. header is the batch's stamped header.
//
// It reports false if the file cannot be linked, as from another file system. Then the batch is for AppendAt.
func (l *Log) Link(header []byte, h batch.Header, leaderMs int64, at storefs.Extent) (bool, error) {
	l.writer.Lock()
	defer l.writer.Unlock()
	time := foundBy(&h, leaderMs)
	if err := l.makeRoom(&h, at.Length, time); err != nil {
		return false, err
	}
	a := l.active()
	f, err := l.open(a, true)
	if err != nil {
		return false, l.fail("append", err)
	}
	if at.Name != l.linking.source && !l.link(at.Name) {
		return false, nil
	}
	failpoint.Hit("beforeSegWrite")
	r := ref{pos: uint32(a.size), length: h.Length, link: a.links - 1, offset: at.Offset}
	copy(r.stamp[:], header)
	f.add(r)
	l.linking.unsaved, l.unsynced = append(l.linking.unsaved, r), true
	return true, l.publish(nil, &h, time) // not into the tail: that would be a copy, and the page cache has it
}

// link gives a file the active segment's next name, and reports whether it could. A disk that fails tells the append that follows.
func (l *Log) link(source string) bool {
	a := l.active()
	if l.fs.Link(source, linkName(l.dir, a.base, a.links)) != nil {
		return false
	}
	a.links++
	l.linking.source, l.newNames = source, true
	return true
}

// saveRefs makes the active segment's new refs durable, and its .log file as long as the segment: it may end in a hole.
func (l *Log) saveRefs(f *segmentFile) error {
	k, a := &l.linking, l.active()
	if len(k.unsaved) == 0 {
		return nil
	}
	if err := writeRefs(l.fs, fileName(l.dir, a.base, refSuffix), k.saved, k.unsaved); err != nil {
		return fmt.Errorf("references: %w", err)
	}
	l.newNames = l.newNames || k.saved == 0
	k.saved, k.unsaved = k.saved+int64(len(k.unsaved))*refSize, nil
	return f.Truncate(a.size)
}
