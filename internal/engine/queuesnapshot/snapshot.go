// Package queuesnapshot defines the state of a shared subscription on one partition as exports carry it. A snapshot has
// no leases, workers or producer sequences, so it is valid in any cluster.
//
// The encoding is stored in exports and in Raft logs, and is frozen. Numbers are uvarints, and a text or a set (see
// package offsetset) follows its length. In a list, each offset is the distance from the previous one.
//
//	version, 1 | set of final messages | set of cancelled messages | outputs in flight
//	number of jobs, each: offset | attempts | retry time | outcome | outputs | reason
//	number of rescheduled messages, each: offset | delivery time
//	number of parked keys, each: key | wake-up time
//
// Version 2 is for snapshots with many jobs, and lets a million retries fit into one request. Only its jobs differ:
//
//	offset | twice the attempts, plus 1 if it has ended | signed varint distance from the previous retry time
//	only if it has ended: outcome | outputs | reason
package queuesnapshot

import (
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
)

const (
	versionPlain   = 1
	versionCompact = 2
	// maxPlainJobs is the number of jobs above which versionCompact is written.
	maxPlainJobs = 200_000
	// maxEntries bounds each list, and thereby the memory that decoding takes. A queue's own limits are lower.
	maxEntries = 2_500_000
	// maxTextBytes bounds a reason and a key.
	maxTextBytes = 255
)

// The bits of [Job.Outputs], which are those of state.Outputs.
const (
	DeadLetter = 1
	Receipt    = 2
	Forward    = 4
)

var errMalformed = errors.New("the snapshot of a shared subscription is malformed, or of a later version")

// Snapshot lists the messages that differ from newly published ones. Times are Unix milliseconds.
type Snapshot struct {
	Final       offsetset.Set // includes all offsets below the cursor
	Cancelled   offsetset.Set
	InFlight    uint32 // how many of the jobs' outputs were being sent, and may have arrived
	Jobs        map[protocol.Offset]Job
	Rescheduled map[protocol.Offset]int64
	Parked      map[string]int64 // 0 means until the key is woken
}

// Job is a message that waits for a retry or, if it has an Outcome, for its Outputs to be published.
type Job struct {
	Attempts uint32
	RetryAt  int64
	Outcome  uint8 // a state.Outcome
	Outputs  uint8
	Reason   string // of a forward: its destination
}

// New returns the snapshot of a queue that has only a cursor.
func New(cursor protocol.Offset) *Snapshot {
	return &Snapshot{
		Final: offsetset.Range(0, cursor), Jobs: map[protocol.Offset]Job{},
		Rescheduled: map[protocol.Offset]int64{}, Parked: map[string]int64{},
	}
}

// Cursor returns the first offset that is not final.
func (s *Snapshot) Cursor() protocol.Offset { return s.Final.NextAbsent(0) }

// OnlyCursor reports whether a queue that is created at the cursor delivers the same messages in the same way.
func (s *Snapshot) OnlyCursor() bool {
	return s.Final.CountFrom(s.Cursor()) == 0 && len(s.Jobs)+len(s.Rescheduled)+len(s.Parked) == 0
}

// Move drops the messages from end on, and adds shift to the offsets of the others.
func (s *Snapshot) Move(end, shift protocol.Offset) {
	for _, set := range []*offsetset.Set{&s.Final, &s.Cancelled} {
		var moved offsetset.Set
		for from, to := range set.Ranges() {
			moved.AddRange(min(from, end)+shift, min(to, end)+shift)
		}
		*set = moved
	}
	s.Final.AddRange(0, shift)
	s.Jobs, s.Rescheduled = moveKeys(s.Jobs, end, shift), moveKeys(s.Rescheduled, end, shift)
}

func moveKeys[V any](m map[protocol.Offset]V, end, shift protocol.Offset) map[protocol.Offset]V {
	moved := make(map[protocol.Offset]V, len(m))
	for o, v := range m {
		if o < end {
			moved[o+shift] = v
		}
	}
	return moved
}

// Encode returns the encoding of the snapshot.
func (s *Snapshot) Encode() []byte {
	b := []byte{versionPlain}
	if len(s.Jobs) > maxPlainJobs {
		b[0] = versionCompact
	}
	numbers := func(all ...uint64) {
		for _, n := range all {
			b = binary.AppendUvarint(b, n)
		}
	}
	text := func(t string) { b = append(binary.AppendUvarint(b, uint64(len(t))), t...) }
	text(string(s.Final.Append(nil)))
	text(string(s.Cancelled.Append(nil)))
	numbers(uint64(s.InFlight), uint64(len(s.Jobs)))
	var previous protocol.Offset
	var previousAt int64
	for _, o := range slices.Sorted(maps.Keys(s.Jobs)) {
		j := s.Jobs[o]
		if b[0] == versionPlain {
			numbers(uint64(o-previous), uint64(j.Attempts), uint64(j.RetryAt))
		} else {
			numbers(uint64(o-previous), 2*uint64(j.Attempts)+uint64(min(j.Outcome, 1)))
			b = binary.AppendVarint(b, j.RetryAt-previousAt)
		}
		if b[0] == versionPlain || j.Outcome != 0 {
			numbers(uint64(j.Outcome), uint64(j.Outputs))
			text(j.Reason)
		}
		previous, previousAt = o, j.RetryAt
	}
	numbers(uint64(len(s.Rescheduled)))
	previous = 0
	for _, o := range slices.Sorted(maps.Keys(s.Rescheduled)) {
		numbers(uint64(o-previous), uint64(s.Rescheduled[o]))
		previous = o
	}
	numbers(uint64(len(s.Parked)))
	for _, key := range slices.Sorted(maps.Keys(s.Parked)) {
		text(key)
		numbers(uint64(s.Parked[key]))
	}
	return b
}

// Decode parses an encoded snapshot. The result does not alias b.
func Decode(b []byte) (*Snapshot, error) {
	s, d := New(0), decoder{rest: b}
	version := d.number(versionCompact)
	if version == 0 ||
		s.Final.UnmarshalBinary(d.bytes(len(b))) != nil || s.Cancelled.UnmarshalBinary(d.bytes(len(b))) != nil {
		return nil, errMalformed
	}
	s.InFlight = uint32(d.number(math.MaxUint32))
	var j Job
	for o := range d.offsets {
		j = d.job(version, j.RetryAt)
		s.Jobs[o] = j
	}
	for o := range d.offsets {
		s.Rescheduled[o] = d.time()
	}
	for n := d.number(maxEntries); n > 0 && !d.failed; n-- {
		key := string(d.bytes(maxTextBytes))
		s.Parked[key] = d.time()
	}
	if d.failed || len(d.rest) > 0 {
		return nil, errMalformed
	}
	return s, nil
}

// decoder returns zero values after its first failure.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) number(limit uint64) uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 || v > limit {
		*d = decoder{failed: true}
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

func (d *decoder) job(version uint64, previousAt int64) (j Job) {
	if version == versionPlain {
		j.Attempts, j.RetryAt = uint32(d.number(math.MaxUint32)), d.time()
	} else {
		attempts, zigzag := d.number(2*math.MaxUint32+1), d.number(math.MaxUint64)
		j.Attempts, j.RetryAt = uint32(attempts/2), previousAt+int64(zigzag>>1^-(zigzag&1))
		if attempts%2 == 0 {
			return j
		}
	}
	j.Outcome, j.Outputs = uint8(d.number(math.MaxUint8)), uint8(d.number(DeadLetter|Receipt|Forward))
	j.Reason = string(d.bytes(maxTextBytes))
	return j
}

func (d *decoder) time() int64 { return int64(d.number(math.MaxUint64)) }

func (d *decoder) bytes(limit int) (b []byte) {
	n := int(d.number(uint64(limit)))
	if n > len(d.rest) {
		*d = decoder{failed: true}
		return nil
	}
	b, d.rest = d.rest[:n], d.rest[n:]
	return b
}

// offsets yields the offset of each entry of a list. The caller reads the entry's other fields.
func (d *decoder) offsets(yield func(protocol.Offset) bool) {
	var o protocol.Offset
	for n := d.number(maxEntries); n > 0 && !d.failed; n-- {
		o += protocol.Offset(d.number(math.MaxUint64))
		if !yield(o) {
			return
		}
	}
}
