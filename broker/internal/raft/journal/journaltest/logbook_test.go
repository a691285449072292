package journaltest

import (
	"bytes"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"hash/crc32"
	"os"
	"slices"
	"sync"
	"testing"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// logbook is the simplest LogDB that survives crashes: it notes every call in one file and makes them all again when it
// is opened. It is here to be right, and to be wrong on purpose.
type logbook struct {
	*Model
	f     storefs.File
	fault logbookFault

	writing sync.Mutex // guards the following
	end     int64
	broken  error
	notes   int
	late    []byte // notes that are only remembered
}

// logbookFault is what it does not do.
type logbookFault struct {
	noSync, syncSometimes, noSyncDir, noChecksum bool
	hideErrors, goOnAfterErrors, trustCache      bool
	remember                                     bool // commits that move alone, until the next note
}

// note is one call.
type note struct {
	Kind           string
	Updates        []pb.Update
	Shard, Replica uint64
	Index          uint64
	Bootstrap      pb.Bootstrap
	Snapshot       pb.Snapshot
}

func (n note) make(m *Model) {
	switch n.Kind {
	case "save":
		_ = m.SaveRaftState(n.Updates, 0)
	case "snapshots":
		_ = m.SaveSnapshots(n.Updates)
	case "remove":
		_ = m.RemoveEntriesTo(n.Shard, n.Replica, n.Index)
	case "bootstrap":
		_ = m.SaveBootstrapInfo(n.Shard, n.Replica, n.Bootstrap)
	case "forget":
		_ = m.RemoveNodeData(n.Shard, n.Replica)
	case "import":
		_ = m.ImportSnapshot(n.Snapshot, n.Replica)
	}
}

const (
	noteHeader = 8 // length and CRC
	bookBytes  = 128 << 10
)

// noteCodec turns notes into bytes and back. All logbooks share one: gob compiles a type for each new encoder and decoder,
// which takes many times as long as a note.
type noteCodec struct {
	mu   sync.Mutex // guards the following
	enc  *gob.Encoder
	dec  *gob.Decoder
	to   bytes.Buffer
	from bytes.Reader
}

var notes = newNoteCodec()

func newNoteCodec() *noteCodec {
	c := &noteCodec{}
	c.enc, c.dec = gob.NewEncoder(&c.to), gob.NewDecoder(&c.from)
	types, err := c.encode(note{}) // only the first note comes with the types
	if err == nil {
		_, err = c.decode(types)
	}
	if err != nil {
		panic(err)
	}
	return c
}

func (c *noteCodec) encode(n note) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.to.Reset()
	err := c.enc.Encode(n)
	return bytes.Clone(c.to.Bytes()), err
}

func (c *noteCodec) decode(raw []byte) (n note, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.from.Reset(raw)
	err = c.dec.Decode(&n)
	return n, err
}

func openLogbook(fault logbookFault) OpenOn {
	return func(fsys storefs.FS) (raftio.ILogDB, error) {
		l := &logbook{Model: &Model{}, fault: fault}
		if err := l.start(fsys); err != nil {
			return nil, err
		}
		return l, nil
	}
}

func (l *logbook) start(fsys storefs.FS) (err error) {
	if err = fsys.MkdirAll("/book"); err != nil {
		return err
	}
	if l.f, err = fsys.OpenFile("/book/notes", os.O_RDWR|os.O_CREATE); err != nil {
		return err
	}
	if !l.fault.noSyncDir {
		if err := errors.Join(fsys.SyncDir("/"), fsys.SyncDir("/book")); err != nil {
			return err
		}
	}
	for {
		n, size, ok := l.read(l.end)
		if !ok {
			break
		}
		n.make(l.Model)
		l.end += size
	}
	// What is behind is zeros, written before: then a note that is torn lacks some of its middle and has its end.
	if err := errors.Join(l.f.Truncate(l.end), l.f.Truncate(max(l.end, bookBytes))); err != nil {
		return err
	}
	if !l.fault.trustCache { // a sync that failed does not write it, nor does the next one
		b := make([]byte, l.end)
		if _, err := l.f.ReadAt(b, 0); err != nil {
			return err
		}
		if _, err := l.f.WriteAt(b, 0); err != nil {
			return err
		}
	}
	return l.f.Sync() // what was read counts from now on
}

// read returns the note at off, if there is a whole one.
func (l *logbook) read(off int64) (n note, size int64, ok bool) {
	head := make([]byte, noteHeader)
	if got, _ := l.f.ReadAt(head, off); got < noteHeader {
		return n, 0, false
	}
	length := int64(binary.BigEndian.Uint32(head))
	end, err := l.f.Size()
	if err != nil || length == 0 || length > end-off-noteHeader {
		return n, 0, false
	}
	body := make([]byte, length)
	if got, _ := l.f.ReadAt(body, off+noteHeader); got < len(body) {
		return n, 0, false
	}
	if !l.fault.noChecksum && crc32.ChecksumIEEE(body) != binary.BigEndian.Uint32(head[4:]) {
		return n, 0, false
	}
	n, err = notes.decode(body)
	return n, length + noteHeader, err == nil
}

// take notes a call, and makes it.
func (l *logbook) take(n note) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.broken != nil && !l.fault.goOnAfterErrors {
		return l.broken
	}
	body, err := notes.encode(n)
	if err != nil {
		return err
	}
	raw := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	raw = append(binary.BigEndian.AppendUint32(raw, crc32.ChecksumIEEE(body)), body...)
	if l.fault.remember && l.onlyCommits(n) {
		l.late = append(l.late, raw...)
	} else if err := l.write(append(l.late, raw...)); err != nil {
		return err
	}
	copied, err := notes.decode(body) // the caller's memory is the caller's
	if err != nil {
		return err
	}
	copied.make(l.Model)
	return nil
}

// write appends whole notes to the file.
func (l *logbook) write(raw []byte) error {
	_, err := l.f.WriteAt(raw, l.end)
	l.notes++
	if err == nil && !l.fault.noSync && (!l.fault.syncSometimes || l.notes%4 == 0) {
		err = l.f.Sync()
	}
	if err != nil && !l.fault.hideErrors {
		l.broken = err
		return err
	}
	l.end, l.late = l.end+int64(len(raw)), nil
	return nil
}

// onlyCommits reports whether a note is nothing but commits that move alone.
func (l *logbook) onlyCommits(n note) bool {
	return n.Kind == "save" && !slices.ContainsFunc(n.Updates, func(ud pb.Update) bool {
		return !l.Version(raftio.GetNodeInfo(ud.ShardID, ud.ReplicaID)).onlyCommits(ud)
	})
}

func (l *logbook) SaveRaftState(updates []pb.Update, _ uint64) error {
	return l.take(note{Kind: "save", Updates: updates})
}

func (l *logbook) SaveSnapshots(updates []pb.Update) error {
	return l.take(note{Kind: "snapshots", Updates: updates})
}

func (l *logbook) RemoveEntriesTo(shard, replica, index uint64) error {
	return l.take(note{Kind: "remove", Shard: shard, Replica: replica, Index: index})
}

func (l *logbook) SaveBootstrapInfo(shard, replica uint64, b pb.Bootstrap) error {
	return l.take(note{Kind: "bootstrap", Shard: shard, Replica: replica, Bootstrap: b})
}

func (l *logbook) RemoveNodeData(shard, replica uint64) error {
	return l.take(note{Kind: "forget", Shard: shard, Replica: replica})
}

func (l *logbook) ImportSnapshot(ss pb.Snapshot, replica uint64) error {
	return l.take(note{Kind: "import", Snapshot: ss, Replica: replica})
}

func (l *logbook) Close() error {
	if !l.fault.noSync && l.broken == nil {
		if err := l.write(l.late); err != nil {
			return err
		}
	}
	return l.f.Close()
}

// TestCrashFaultsAreFound shows that the crash tests pass what is right and find what is wrong.
func TestCrashFaultsAreFound(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	plan := CrashPlan{Steps: 20, Every: 1, Sparse: 40}
	crashes := func(f logbookFault) (err error) {
		plan := plan
		if f.remember { // seldom does nothing but a commit move
			plan.Steps, plan.Sparse = 60, 4000
		}
		for plan.Seed = 1; plan.Seed < 20 && err == nil; plan.Seed++ {
			err = Crashes(openLogbook(f), plan)
		}
		return err
	}
	require.NoError(t, Crashes(openLogbook(logbookFault{}), plan))
	require.NoError(t, Faults(openLogbook(logbookFault{}), 1, 30))
	for name, f := range map[string]logbookFault{
		"never syncs": {noSync: true}, "syncs sometimes": {syncSometimes: true}, "does not sync its directory": {noSyncDir: true},
		"trusts torn notes": {noChecksum: true}, "remembers a commit": {remember: true},
	} {
		err := crashes(f)
		require.Error(t, err, name)
		t.Logf("%s: %.400v", name, err)
	}
	for name, f := range map[string]logbookFault{
		"hides errors": {hideErrors: true}, "goes on after errors": {goOnAfterErrors: true},
		"trusts the page cache": {trustCache: true},
	} {
		err := Faults(openLogbook(f), 1, 30)
		require.Error(t, err, name)
		t.Logf("%s: %.400v", name, err)
	}
}
