package state

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/trunkline/trunkline/protocol"
)

// Version is the version of a command. A replica stops (ErrNewerCommand) at a version that it does not know, because
// skipping the command would make its state differ silently from that of the other replicas. Leaders write the newest
// version that all brokers know. Never renumber.
type Version uint8

const (
	// VersionSafeguards is the version of release 0.4, and the oldest in which leaders write operations. Earlier ones
	// are only replayed; see legacy.go.
	VersionSafeguards Version = 6

	// VersionRelease05 may have a longer header (Builder.SetSteadyOffset).
	// Cursors record which tombstones they need (NeededTombstones).
	// A write that requires a key's revision keeps the key's expiry.
	// Queues record when their messages have ended (Job.EndedAt), and which ones are replayed (Queue.Replayed).
	// Idempotency keys move to disk instead of being refused.
	// A timeline has a base for its offsets, and leaders reserve offsets (Reservation).
	VersionRelease05 Version = 7

	newestVersion = VersionRelease05
)

// The kinds of commands. Never renumber.
const (
	kindEpochBegin = 1
	kindOps        = 2
	kindTimedOps   = 3 // see Builder.ConfirmTime
	kindSeal       = 4
	kindTimeline   = 5

	flagSteady = 0x80 // on a kind with operations, from VersionRelease05 on; see Builder.SetSteadyOffset
)

const (
	// CommandHeaderSize is the size of a command without operations.
	CommandHeaderSize = 18
	// MaxOps bounds the operations of one command; a command with more is refused whole.
	MaxOps = 1 << 16

	// MaxCommandHeaderSize includes what [Builder.SetSteadyOffset] adds.
	MaxCommandHeaderSize = CommandHeaderSize + 8

	epochBeginSize = CommandHeaderSize + 16
)

// ErrNewerCommand is returned for a command of a version this binary does not know.
var ErrNewerCommand = errors.New("state: command of a newer version, upgrade this broker")

// ErrMalformed is returned for bytes that are no command. Nothing of them is applied.
var ErrMalformed = errors.New("state: malformed command")

// EpochBegin returns the command with which broker claims the partition in its Raft term. attempt counts the claims
// inside one term from 1.
func EpochBegin(term uint64, broker protocol.BrokerID, attempt uint64, timeMs int64) []byte {
	b := appendCommandHeader(make([]byte, 0, epochBeginSize), epochBeginVersion, kindEpochBegin, term, timeMs)
	b = binary.BigEndian.AppendUint64(b, uint64(broker))
	return binary.BigEndian.AppendUint64(b, attempt)
}

// IsEpochBegin reports whether a command is a result of [EpochBegin], which holds no data of clients.
func IsEpochBegin(cmd []byte) bool { return len(cmd) == epochBeginSize && cmd[1] == kindEpochBegin }

func appendCommandHeader(dst []byte, v Version, kind byte, epochOrTerm uint64, timeMs int64) []byte {
	dst = append(dst, byte(v), kind)
	dst = binary.BigEndian.AppendUint64(dst, epochOrTerm)
	return binary.BigEndian.AppendUint64(dst, uint64(timeMs))
}

// Builder builds one command of operations. It belongs to one goroutine; Bytes is valid until the next Reset.
// Dragonboat copies a proposal, so a Builder may be used again as soon as Propose has returned.
type Builder struct {
	buf []byte
	ops int
}

// NewOps returns a command of VersionSafeguards with operations. It is applied only while epoch is current. timeMs is
// the leader's clock.
func NewOps(epoch protocol.Epoch, timeMs int64, ops ...Op) *Builder {
	b := &Builder{}
	b.Reset(VersionSafeguards, epoch, timeMs)
	for _, o := range ops {
		b.Add(o)
	}
	return b
}

// Reset begins another command in the same memory.
func (b *Builder) Reset(v Version, epoch protocol.Epoch, timeMs int64) {
	b.buf = appendCommandHeader(b.buf[:0], v, kindOps, uint64(epoch), timeMs)
	b.ops = 0
}

// ConfirmTime says that the brokers agree on the command's time, so that it may end keys. A wrong clock would otherwise
// delete them on all replicas.
func (b *Builder) ConfirmTime() { b.buf[1] = b.buf[1]&flagSteady | kindTimedOps }

// SetSteadyOffset says how far the steady clock is ahead of the command's time. Idempotency keys, idle producers and
// the deadlines of transactions go by that clock. It must precede Add, and does nothing before VersionRelease05.
func (b *Builder) SetSteadyOffset(ms int64) {
	if ms != 0 && Version(b.buf[0]) >= VersionRelease05 {
		b.buf[1] |= flagSteady
		b.buf = binary.BigEndian.AppendUint64(b.buf, uint64(ms))
	}
}

// Add adds an operation.
func (b *Builder) Add(o Op) {
	b.buf = append(b.buf, o.code)
	b.buf = binary.BigEndian.AppendUint32(b.buf, uint32(len(o.payload)))
	b.buf = append(b.buf, o.payload...)
	b.ops++
}

// Bytes returns the command.
func (b *Builder) Bytes() []byte { return b.buf }

// Len returns how many operations were added; operation i of the command is result i.
func (b *Builder) Len() int { return b.ops }

// Size returns the length of the command so far.
func (b *Builder) Size() int { return len(b.buf) }

// Command is a parsed command. It aliases the entry and must not outlive it.
type Command struct {
	Epoch  protocol.Epoch // in which its operations count
	TimeMs int64          // of the leader's clock
	Ops    int            // how many operations it has
	// HeaderSize is the number of bytes before the first operation.
	HeaderSize int

	steadyOffset int64
	version      Version
	kind         byte
	body         []byte
}

// Parse checks a whole command. Its error wraps ErrNewerCommand or ErrMalformed.
func Parse(b []byte) (Command, error) {
	if len(b) > 0 && b[0] > byte(newestVersion) {
		return Command{}, fmt.Errorf("%w: version %d, this broker knows %d", ErrNewerCommand, b[0], newestVersion)
	}
	if len(b) < CommandHeaderSize || !versionHasKind(Version(b[0]), b[1]) {
		return Command{}, ErrMalformed
	}
	c := Command{
		Epoch:   protocol.Epoch(binary.BigEndian.Uint64(b[2:])),
		TimeMs:  int64(binary.BigEndian.Uint64(b[10:])),
		version: Version(b[0]),
		kind:    b[1],
		body:    b[CommandHeaderSize:],
	}
	if c.hasSteadyOffset() {
		c.kind, c.steadyOffset, c.body = c.kind&^flagSteady, int64(binary.BigEndian.Uint64(c.body)), b[MaxCommandHeaderSize:]
	}
	c.HeaderSize = len(b) - len(c.body)
	switch {
	case (c.kind == kindOps || c.ConfirmsTime()) && c.countOps():
		return c, nil
	case c.kind == kindEpochBegin && len(b) == epochBeginSize:
		return c, nil
	case c.kind == kindSeal && len(b) == CommandHeaderSize:
		return c, nil
	case c.kind == kindTimeline && len(b) == c.timelineSize():
		return c, nil
	}
	return Command{}, ErrMalformed
}

func (c *Command) hasSteadyOffset() bool {
	flagged := c.kind == kindOps|flagSteady || c.kind == kindTimedOps|flagSteady
	return flagged && c.version >= VersionRelease05 && len(c.body) >= MaxCommandHeaderSize-CommandHeaderSize
}

// BeginsEpoch reports whether the command is for [State.BeginEpoch].
func (c *Command) BeginsEpoch() bool { return c.kind == kindEpochBegin }

// ConfirmsTime reports whether [Builder.ConfirmTime] has marked the command.
func (c *Command) ConfirmsTime() bool { return c.kind == kindTimedOps }

// countOps reports whether the operations fill the body exactly, and are not too many.
func (c *Command) countOps() bool {
	for rest := *c; len(rest.body) > 0; c.Ops++ {
		if _, _, ok := rest.Next(); !ok || c.Ops == MaxOps {
			return false
		}
	}
	return true
}

// Next takes the first operation that was not taken yet. head is what stands before its payload.
func (c *Command) Next() (o Op, head []byte, ok bool) {
	if len(c.body) < OpHeaderSize || c.kind == kindTimeline {
		return Op{}, nil, false
	}
	n := int64(binary.BigEndian.Uint32(c.body[1:]))
	if n > int64(len(c.body)-OpHeaderSize) {
		return Op{}, nil, false
	}
	end := OpHeaderSize + int(n)
	head, o = c.body[:OpHeaderSize], Op{code: c.body[0], payload: c.body[OpHeaderSize:end:end]}
	c.body = c.body[end:]
	return o, head, true
}
