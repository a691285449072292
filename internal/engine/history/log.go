package history

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

const (
	rowHead  = 'h'
	rowBlock = 'b'
	rowGroup = 'g'
	rowKey   = 'k'

	// tailBytes is how many bytes of events stay in memory.
	tailBytes = 64 << 10
	// blockBytes keeps a block below the size at which the store would move it to a file of its own kind.
	blockBytes = 7 << 10
	// maxTrimmedBlocks bounds the work of one [Log.Trim].
	maxTrimmedBlocks = 1024
)

var be = binary.BigEndian

func row(kind byte, n uint64) []byte { return be.AppendUint64([]byte{keyindex.HistoryRow, kind}, n) }

// Store is the part of keyindex.Store that a log changes.
type Store interface {
	Get(key []byte) ([]byte, error)
	Set(key, value []byte) error
	DeleteSized(key []byte, size uint64) error
}

// Log is the history of one partition. The zero value is empty, and keeps its rows in memory until [Log.UseStore]. It is
// not safe for concurrent use.
type Log struct {
	store  Store // nil: memory
	memory keyindex.Memory
	err    error

	stored     bool   // a row has been written
	tail       []byte // the segments that are in no block yet; only appended to, so that views can share it
	tailAt     int64  // when the last of them was added
	older      part   // of the tail
	blocks     sequence
	blockBytes uint64 // of all blocks
	groups     sequence
}

// part is the beginning of the tail. It expires by itself, so that a trickle of new events cannot keep old ones for ever.
type part struct {
	bytes uint64
	at    int64 // when its last segment was added, or the first of the tail while it has no bytes
}

// sequence describes rows that are numbered in the order of their age, and whose values begin with their time.
type sequence struct {
	first, next uint64
	firstAt     int64
}

func (s *sequence) empty() bool { return s.first == s.next }

func (s *sequence) push(at int64) (number uint64) {
	if s.empty() {
		s.firstAt = at
	}
	s.next++
	return s.next - 1
}

// misdated reports whether a clock that was far ahead has dated the first row, which must not keep all others for ever.
func (s *sequence) misdated(now, age int64) bool { return !s.empty() && s.firstAt > now+age }

func (s *sequence) expired(now, age int64) bool { return !s.empty() && now-s.firstAt > age }

// pop deletes the first row of a sequence, and returns its value without the time.
func (l *Log) pop(s *sequence, kind byte) []byte {
	value := reader{b: l.get(row(kind, s.first))}
	l.delete(row(kind, s.first), uint64(len(value.b)))
	s.first, s.firstAt = s.first+1, 0
	if !s.empty() {
		next := reader{b: l.get(row(kind, s.first))}
		s.firstAt = int64(next.uint64())
	}
	value.uint64()
	return value.b
}

// UseStore sets the store for the following calls.
func (l *Log) UseStore(s Store) { l.store = s }

// Err returns the first error of the store. It is final for the replica, because a result may have been wrong.
func (l *Log) Err() error { return l.err }

// Stored reports whether the log has ever written a row, so that the replica has a store.
func (l *Log) Stored() bool { return l.stored }

// InMemory reports whether the log has events that are not in the store.
func (l *Log) InMemory() bool { return len(l.tail) > 0 }

// Used reports whether the log has anything that a checkpoint must keep.
func (l *Log) Used() bool { return l.stored || l.InMemory() }

// Bytes returns the size of the events.
func (l *Log) Bytes() uint64 { return l.blockBytes + uint64(len(l.tail)) }

func (l *Log) rows() Store {
	if l.store == nil {
		return &l.memory
	}
	return l.store
}

func (l *Log) fail(err error) {
	if l.err == nil {
		l.err = err
	}
}

func (l *Log) get(key []byte) []byte {
	value, err := l.rows().Get(key)
	l.fail(err)
	return value
}

func (l *Log) set(key, value []byte) {
	l.stored = true
	l.fail(l.rows().Set(key, value))
}

func (l *Log) delete(key []byte, size uint64) { l.fail(l.rows().DeleteSized(key, size)) }

// Valid reports whether [Log.Append] may be called with some bytes, as it may with the result of [Builder.Take].
func Valid(segments []byte) bool {
	r := reader{b: segments}
	for len(r.b) > 0 {
		if len(r.bytes(r.uvarint())) > blockBytes/2 {
			return false
		}
	}
	return !r.bad
}

// Append adds segments at a time in Unix ms.
func (l *Log) Append(segments []byte, now int64) {
	if len(l.tail) == 0 {
		l.older = part{at: now}
	}
	l.tail, l.tailAt = append(l.tail, segments...), now
	if len(l.tail) >= tailBytes {
		l.Flush()
	}
}

// Flush moves all events to the store.
func (l *Log) Flush() {
	for rest := l.tail; len(rest) > 0; {
		size := 0
		for r := (reader{b: rest}); len(r.b) > 0; size = len(rest) - len(r.b) {
			r.bytes(r.uvarint())
			if size > 0 && len(rest)-len(r.b) > blockBytes {
				break
			}
		}
		l.writeBlock(rest[:size])
		rest = rest[size:]
	}
	l.tail, l.tailAt, l.older = nil, 0, part{}
}

func (l *Log) writeBlock(segments []byte) {
	h := head{leastOffset: math.MaxUint64, leastAppended: math.MaxInt64}
	decode(segments, func(_ []byte, e *Event, _ []byte) { h.include(e) })
	n := l.blocks.push(l.tailAt)
	l.set(row(rowHead, n), h.append(be.AppendUint32(be.AppendUint64(nil, uint64(l.tailAt)), uint32(len(segments)))))
	l.set(row(rowBlock, n), segments)
	l.blockBytes += uint64(len(segments))
}

// Limits says which events a log keeps.
type Limits struct {
	AgeMillis int64 // 0: any age
	Bytes     uint64
}

// Exceeds reports whether [Log.Trim] would change anything.
func (l *Log) Exceeds(limits Limits, now int64) bool {
	misdated := limits.AgeMillis > 0 && l.blocks.misdated(now, limits.AgeMillis)
	return misdated || l.firstBlockExceeds(limits, now) || l.tailExpired(limits, now)
}

func (l *Log) firstBlockExceeds(limits Limits, now int64) bool {
	return l.blockBytes > limits.Bytes || limits.AgeMillis > 0 && l.blocks.expired(now, limits.AgeMillis)
}

func (l *Log) tailExpired(limits Limits, now int64) bool {
	return len(l.tail) > 0 && l.blocks.empty() && limits.AgeMillis > 0 && now-l.older.at > limits.AgeMillis
}

// Trim forgets the oldest events beyond the limits, but only as many as suit one command.
func (l *Log) Trim(limits Limits, now int64) {
	for range maxTrimmedBlocks {
		if limits.AgeMillis > 0 && l.blocks.misdated(now, limits.AgeMillis) {
			l.blocks.firstAt = now
		}
		if l.blocks.empty() || !l.firstBlockExceeds(limits, now) {
			break
		}
		block, size := row(rowBlock, l.blocks.first), uint64(0)
		if h := l.pop(&l.blocks, rowHead); len(h) >= 4 {
			size = uint64(be.Uint32(h))
		}
		l.delete(block, size)
		l.blockBytes -= size
	}
	if l.tailExpired(limits, now) { // The rest becomes the next part.
		l.tail = slices.Clone(l.tail[l.older.bytes:])
		l.older = part{uint64(len(l.tail)), l.tailAt}
	}
	if len(l.tail) == 0 {
		l.tail, l.tailAt, l.older = nil, 0, part{}
	}
}

// AppendCheckpoint appends what the log has beside its rows:
//
//	u8 stored | first, next and first time of the blocks | the same of the groups | u64 size of the blocks |
//	size and time of the older part | i64 time | tail
//
// The fields of the sequences and of the part have 64 bits.
func (l *Log) AppendCheckpoint(dst []byte) []byte {
	stored := byte(0)
	if l.stored {
		stored = 1
	}
	dst = append(dst, stored)
	for _, s := range []*sequence{&l.blocks, &l.groups} {
		dst = be.AppendUint64(be.AppendUint64(be.AppendUint64(dst, s.first), s.next), uint64(s.firstAt))
	}
	for _, v := range [...]uint64{l.blockBytes, l.older.bytes, uint64(l.older.at), uint64(l.tailAt)} {
		dst = be.AppendUint64(dst, v)
	}
	return append(dst, l.tail...)
}

// DecodeCheckpoint reads what [Log.AppendCheckpoint] has appended.
func (l *Log) DecodeCheckpoint(b []byte) error {
	r := reader{b: b}
	l.stored = r.byte() != 0
	for _, s := range []*sequence{&l.blocks, &l.groups} {
		*s = sequence{r.uint64(), r.uint64(), int64(r.uint64())}
		r.bad = r.bad || s.first > s.next
	}
	l.blockBytes, l.older, l.tailAt = r.uint64(), part{r.uint64(), int64(r.uint64())}, int64(r.uint64())
	l.tail = slices.Clone(r.b)
	if r.bad || l.older.bytes > uint64(len(l.tail)) || !Valid(l.tail) {
		return errors.New("the history is malformed")
	}
	return nil
}
