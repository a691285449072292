package fsm

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"golang.org/x/time/rate"

	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// A snapshot stream is
//
//	the state, laid out as a checkpoint with state.SnapshotMagic and generation 0
//	the batches of [start, next), whole, one after the other; the first one may begin below start
//	u32 "TLSE"
//	if the partition has a store, the rows of its key index and its history (see saveKeys)
const (
	snapshotEnd = 0x544c5345
	// snapshotChunk is how much is read and written at once; a batch that is longer goes alone.
	snapshotChunk = 1 << 20
	// ThrottlePiece is what a throttled stream writes between two waits: a limit must allow so many bytes at once.
	ThrottlePiece = 64 << 10

	streamName = "snapshot stream"
)

// snapshotState is one moment of a machine.
type snapshotState struct {
	applied uint64
	bytes   uint64 // Machine.AppliedBytes then
	head    []byte // the encoded state
	log     *seglog.Log
	view    *seglog.View       // of log
	keys    *keystore.Snapshot // nil unless the partition has a store
	unsent  atomic.Int64       // an estimate of the bytes that the stream has yet to write
}

func (s *snapshotState) release() {
	s.view.Close()
	if s.keys != nil {
		s.keys.Release()
	}
}

// streams tracks the snapshots that are being sent to other replicas.
type streams struct {
	mu     sync.Mutex
	open   []*snapshotState // those in progress; guarded by mu, like the following
	newest uint64           // of the one that ended last
	ended  time.Time        // zero: none did
}

func (s *streams) begin(f *snapshotState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = append(s.open, f)
}

func (s *streams) end(f *snapshotState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.Index(s.open, f); i >= 0 {
		s.open = slices.Delete(s.open, i, i+1)
	}
	s.newest, s.ended = f.applied, time.Now()
}

// Streaming returns the lowest Raft index among the snapshots that are being streamed, or whose stream ended less than
// grace ago. Their receivers need the Raft log from there on, or they would need another snapshot.
func (m *Machine) Streaming(grace time.Duration) (applied uint64, ok bool) {
	s := &m.streams
	s.mu.Lock()
	defer s.mu.Unlock()
	ok = !s.ended.IsZero() && time.Since(s.ended) < grace
	if ok {
		applied = s.newest
	}
	for _, f := range s.open {
		if !ok || f.applied < applied {
			applied, ok = f.applied, true
		}
	}
	return applied, ok
}

// SnapshotPosition returns AppliedBytes minus what the receiver of a snapshot lacks: the rest of its stream, and
// everything that was applied since the stream began. Of several streams it returns the lowest, and ok is false if
// there is none.
func (m *Machine) SnapshotPosition() (position int64, ok bool) {
	s := &m.streams
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.open {
		if at := int64(f.bytes) - max(f.unsent.Load(), 0); !ok || at < position {
			position, ok = at, true
		}
	}
	return position, ok
}

func (m *Machine) freeze() (*snapshotState, error) {
	log := m.log.Load()
	view, err := log.View()
	if err != nil {
		return nil, err
	}
	head := m.st.AppendCheckpoint(nil, state.SnapshotMagic, m.cfg.Partition, 0)
	if view.Start() != m.st.Start || view.Next() != m.st.Next {
		view.Close()
		return nil, fmt.Errorf("the log holds [%d, %d), the state says [%d, %d)", view.Start(), view.Next(), m.st.Start, m.st.Next)
	}
	s := &snapshotState{applied: m.st.Applied, bytes: m.AppliedBytes(), head: head, log: log, view: view}
	if keys := m.keys.Load(); keys != nil {
		if s.keys, err = keys.Snapshot(); err != nil {
			view.Close()
			return nil, err
		}
	}
	s.unsent.Store(log.Bytes() + int64(m.st.Keys.Bytes+m.st.History.Bytes()))
	return s, nil
}

// save writes the stream to w.
func (s *snapshotState) save(m *Machine, w io.Writer) error {
	if _, err := w.Write(s.head); err != nil {
		return err
	}
	var buf []byte
	for from := s.view.Start(); from < s.view.Next(); {
		var next protocol.Offset
		err := m.readWithRepair(s.log, func() (err error) {
			buf, next, err = s.read(from, buf)
			return err
		})
		if err != nil {
			// Any other error would end the process, which an unreadable log does not justify. The log may be closed,
			// may wait for a repair, or may be damaged in a segment that retention has deleted on all other replicas.
			m.cfg.Log.Warn("snapshot stream ends early", "offset", from, "error", err)
			return sm.ErrSnapshotStopped
		}
		from = next
		failpoint.Hit("midSnapshotSend")
		if _, err := w.Write(buf); err != nil {
			return err
		}
	}
	return s.saveEnd(m, w)
}

// saveEnd writes what follows the batches.
func (s *snapshotState) saveEnd(m *Machine, w io.Writer) error {
	if _, err := w.Write(binary.BigEndian.AppendUint32(nil, snapshotEnd)); err != nil || s.keys == nil {
		return err
	}
	return m.saveKeys(s.keys, w)
}

// read returns the batches from an offset on, in buf, and the offset after them.
func (s *snapshotState) read(from protocol.Offset, buf []byte) ([]byte, protocol.Offset, error) {
	buf, err := s.view.Read(from, snapshotChunk, buf[:0])
	if err != nil {
		return buf, from, err
	}
	next, err := endOf(buf)
	if err == nil && next <= from {
		err = fmt.Errorf("fsm: the log gave batches up to offset %d for offset %d", next, from)
	}
	return buf, next, err
}

// endOf returns the offset after the last of a concatenation of batches.
func endOf(batches []byte) (protocol.Offset, error) {
	var end protocol.Offset
	for len(batches) > 0 {
		h, err := batch.ParseHeader(batches)
		if err != nil {
			return end, err
		}
		end = h.Next()
		batches = batches[min(int(h.Length), len(batches)):]
	}
	return end, nil
}

// RecoverFromSnapshot replaces state and log by those of the stream. The new log is built beside the old one and the
// switch is the checkpoint's rename, so that a crash leaves the one or the other, whole.
func (m *Machine) RecoverFromSnapshot(r io.Reader, stopc <-chan struct{}) error {
	err := m.replace(r, stopc)
	if errors.Is(err, errNoRoom) {
		// Dragonboat panics at any other error, and after this one it keeps applying entries unless it is stopping. The
		// wait must not hold m.serial, which stopping the replica needs.
		<-stopc
		return sm.ErrSnapshotStopped
	}
	return err
}

// errNoRoom says that Config.Room has refused a received snapshot.
var errNoRoom = errors.New("no room for the snapshot")

func (m *Machine) replace(r io.Reader, stopc <-chan struct{}) error {
	m.serial.Lock()
	defer m.serial.Unlock()
	if err := m.usable(); err != nil {
		return err
	}
	began, generation := time.Now(), m.generation+1
	in := &streamReader{r: bufio.NewReaderSize(r, snapshotChunk)}
	st, log, err := m.receive(in, generation, stopc)
	var keys *keyStore
	if err == nil && st.HasStore() {
		if keys, err = m.receiveKeys(in, &st, generation, stopc); err != nil {
			_ = log.Close()                              // the first error counts
			_ = m.cfg.FS.RemoveAll(m.logDir(generation)) // or the next Open does it
		}
	}
	if errors.Is(err, sm.ErrSnapshotStopped) {
		return sm.ErrSnapshotStopped
	}
	if errors.Is(err, errNoRoom) {
		return err
	}
	if err != nil {
		return m.fail("receiving a snapshot of", err)
	}
	failpoint.Hit("beforeSnapshotInstall")
	if err := m.writeCheckpoint(generation, &st); err != nil {
		_, _ = log.Close(), keys.close() // the first error counts
		return m.fail("switching to a snapshot of", err)
	}
	failpoint.Hit("afterSnapshotCheckpoint")
	oldLog, oldKeys := m.log.Load(), m.keys.Load()
	m.install(st, generation, log, keys)
	m.cfg.Metrics.installed.Inc()
	if err := errors.Join(oldLog.Close(), oldKeys.close(), m.removeOtherGenerations(generation, keys != nil)); err != nil {
		m.cfg.Log.Warn("old log not removed; it will be removed at the next start", "error", err) // nobody reads it
	}
	m.cfg.Log.Info("partition recovered from a snapshot", "applied", st.Applied, "start", st.Start, "next", st.Next,
		"generation", generation, "bytes", log.Bytes()+int64(st.Keys.Bytes), "took", time.Since(began))
	return nil
}

// receive builds a durable log of a new generation from the stream. On an error nothing of it is left.
func (m *Machine) receive(in *streamReader, generation uint64, stopc <-chan struct{}) (st state.State, log *seglog.Log, err error) {
	if st, err = m.receiveState(in); err != nil {
		return st, nil, err
	}
	defer func() {
		if err != nil {
			if log != nil {
				_ = log.Close()
			}
			_ = m.cfg.FS.RemoveAll(m.logDir(generation)) // or the next Open does it
			log = nil
		}
	}()
	next := st.Start
	for {
		if wait.IsClosed(stopc) {
			return st, log, sm.ErrSnapshotStopped
		}
		b, h, err := in.batch()
		if err != nil {
			return st, log, err
		}
		if b == nil {
			break
		}
		if err := m.askForRoom(in, len(b)); err != nil {
			return st, log, err
		}
		if log == nil { // the first batch may begin below the start
			next = min(h.BaseOffset, st.Start)
			if log, err = m.createLog(generation, next); err != nil {
				return st, log, err
			}
		}
		if h.BaseOffset != next || h.Next() <= st.Start || h.Next() > st.Next {
			return st, log, in.damage("a batch of offsets [%d, %d) where %d is next, of [%d, %d)",
				h.BaseOffset, h.Next(), next, st.Start, st.Next)
		}
		if err := log.Append(b, h); err != nil {
			return st, log, err
		}
		next = h.Next()
	}
	if next != st.Next {
		return st, log, in.damage("ends at offset %d, not at %d", next, st.Next)
	}
	if log == nil {
		if log, err = m.createLog(generation, next); err != nil {
			return st, log, err
		}
	}
	if err = log.SetStart(st.Start); err != nil {
		return st, log, err
	}
	return st, log, log.Sync()
}

// askForRoom is called before the last bytes that were read from the stream are written.
func (m *Machine) askForRoom(in *streamReader, bytes int) error {
	if in.at > in.granted {
		if m.cfg.Room(uint64(bytes)+snapshotChunk) != nil {
			return errNoRoom
		}
		in.granted = in.at + snapshotChunk
	}
	return nil
}

func (m *Machine) receiveState(in *streamReader) (state.State, error) {
	st := m.newState()
	prefix, err := in.bytes(state.CheckpointPrefix)
	if err != nil {
		return st, err
	}
	n, err := state.CheckpointLength(prefix, state.SnapshotMagic)
	if err != nil {
		return st, corruption(streamName, err)
	}
	rest, err := in.bytes(n - state.CheckpointPrefix)
	if err != nil {
		return st, err
	}
	if _, err = st.DecodeCheckpoint(append(prefix, rest...), state.SnapshotMagic, m.cfg.Partition); err != nil {
		return st, corruption(streamName, err)
	}
	return st, nil
}

// streamReader cuts a stream into its parts.
type streamReader struct {
	r       *bufio.Reader
	at      int64
	granted int64  // Config.Room has allowed the stream up to here
	buf     []byte // the last batch
}

func (s *streamReader) damage(format string, args ...any) error {
	return &seglog.CorruptionError{File: streamName, Position: s.at, Reason: fmt.Sprintf(format, args...)}
}

// bytes returns the next n bytes. It allocates as they arrive, so a damaged length cannot exhaust the memory.
func (s *streamReader) bytes(n int) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(s.r, int64(n)))
	s.at += int64(len(b))
	if err != nil {
		return nil, err
	}
	if len(b) < n {
		return nil, s.damage("ends %d bytes early", n-len(b))
	}
	return b, nil
}

// batch returns the next batch, valid until the following call, or nil at the end mark.
func (s *streamReader) batch() ([]byte, batch.Header, error) {
	mark, err := s.r.Peek(4)
	if err != nil {
		return nil, batch.Header{}, s.ended(err)
	}
	if binary.BigEndian.Uint32(mark) == snapshotEnd {
		_, err := s.bytes(len(mark))
		return nil, batch.Header{}, err
	}
	head, err := s.r.Peek(batch.HeaderSize)
	if err != nil {
		return nil, batch.Header{}, s.ended(err)
	}
	h, err := batch.ParseHeader(head)
	if err != nil {
		return nil, h, s.damage("%v", err)
	}
	if cap(s.buf) < int(h.Length) {
		s.buf = make([]byte, h.Length) // at most protocol.MaxBatchBytesLimit
	}
	b := s.buf[:h.Length]
	if _, err := io.ReadFull(s.r, b); err != nil {
		return nil, h, s.ended(err)
	}
	if h, err = batch.Check(b, protocol.MaxBatchBytesLimit); err != nil {
		return nil, h, s.damage("%v", err)
	}
	s.at += int64(len(b))
	return b, h, nil
}

// ended turns the end of the input into damage: a whole stream ends with its mark.
func (s *streamReader) ended(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return s.damage("ends without its end mark")
	}
	return err
}

// throttle is a rate-limited writer that stops when stopc closes. The gentle limit applies only while the stream sends
// at least twice as much as is applied meanwhile. If the Raft log grew faster than the stream, the receiver would need
// one snapshot after another.
type throttle struct {
	w       io.Writer
	limit   *rate.Limiter // nil: no bound
	gentle  func() *rate.Limiter
	applied func() uint64 // bytes of commands since the state of the stream
	sent    uint64
	unsent  *atomic.Int64
	stopc   <-chan struct{}
}

// throttled returns a writer at the speed of Config for the stream of a state.
func (m *Machine) throttled(s *snapshotState, w io.Writer, stopc <-chan struct{}) *throttle {
	t := &throttle{w: w, gentle: m.cfg.MoveLimiter, applied: func() uint64 { return m.AppliedBytes() - s.bytes }, unsent: &s.unsent, stopc: stopc}
	if n := m.cfg.SnapshotBytesPerSecond; n > 0 {
		t.limit = rate.NewLimiter(rate.Limit(n), ThrottlePiece)
	}
	return t
}

func (t *throttle) Write(b []byte) (int, error) {
	written := 0
	for len(b) > 0 {
		piece := b[:min(len(b), ThrottlePiece)]
		if err := await(t.limit, len(piece), t.stopc); err != nil {
			return written, err
		}
		if 2*t.applied() <= t.sent {
			if err := await(t.gentle(), len(piece), t.stopc); err != nil {
				return written, err
			}
		}
		n, err := t.w.Write(piece)
		written += n
		t.sent += uint64(n)
		t.unsent.Add(-int64(n))
		if err != nil {
			return written, err
		}
		b = b[len(piece):]
	}
	return written, nil
}

// await waits until a limit allows n more bytes, which must not exceed its burst. A nil limit allows everything. The
// only error is sm.ErrSnapshotStopped, once stopc is closed.
func await(limit *rate.Limiter, n int, stopc <-chan struct{}) error {
	if wait.IsClosed(stopc) {
		return sm.ErrSnapshotStopped
	}
	if limit == nil {
		return nil
	}
	delay := limit.ReserveN(time.Now(), n).Delay()
	if delay <= 0 {
		return nil
	}
	select {
	case <-stopc:
		return sm.ErrSnapshotStopped
	case <-time.After(delay):
		return nil
	}
}
