package history

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// Kind says what has happened to a job. The values below Forwarded are those of state.Outcome. Never renumber.
type Kind uint8

// The kinds that are not an outcome of package state.
const (
	Forwarded Kind = 16 // the job has ended, and a worker has forwarded it to another topic
	Failed    Kind = 17 // an attempt has failed, and another will follow
	Copied    Kind = 18 // its dead letter or its forward has arrived at Event.To
)

// Ends reports whether the job has ended with the event.
func (k Kind) Ends() bool { return k <= Forwarded }

// Event is something that has happened to a job in one subscription.
type Event struct {
	Kind       Kind
	Offset     protocol.Offset
	At         int64 // Unix ms
	Attempts   uint32
	AppendedAt int64  // of the record if the job has ended, Unix ms
	KeyHash    uint64 // of its key if it has ended and has one; see [HashKey]
	Reason     string
	To         attr.Position
}

// HashKey returns what events keep of a key. It is never 0.
func HashKey(key string) uint64 { return max(xxhash.Sum64String(key), 1) }

// A segment is a uvarint length followed by
//
//	u8 length | subscription | events, each:
//	    u8 kind and flags | varint offset | varint time | uvarint attempts
//	    if it ends the job: varint append time
//	    with hasKey: u64 hash | with hasReason: u8 length, reason | if Copied: uvarint topic, partition, offset
//
// The varints are differences from the previous event of the segment that has the field.
const (
	hasKey     = 0x80
	hasReason  = 0x40
	sameReason = 0x20 // as the previous one in the segment
	kindMask   = 0x1f

	maxReasonBytes = 255
	// segmentBytes is the size at which a segment is closed.
	segmentBytes = 2 << 10
	// reasonsUpTo is the size from which a Builder omits new reasons, so that its result always fits into a command.
	reasonsUpTo = 1 << 20
)

// Builder encodes the events of one subscription. The zero value is empty.
type Builder struct {
	closed, open []byte
	previous     Event
}

// Add adds an event.
func (b *Builder) Add(subscription string, e *Event) {
	if len(b.open) == 0 {
		b.open, b.previous = append(append(b.open, byte(len(subscription))), subscription...), Event{}
	}
	p, reason, first := &b.previous, e.Reason[:min(len(e.Reason), maxReasonBytes)], byte(e.Kind)
	if e.KeyHash != 0 {
		first |= hasKey
	}
	switch {
	case reason == "":
	case reason == p.Reason:
		first |= sameReason
	case len(b.closed) < reasonsUpTo:
		first |= hasReason
	}
	dst := binary.AppendVarint(append(b.open, first), int64(e.Offset-p.Offset))
	dst = binary.AppendUvarint(binary.AppendVarint(dst, e.At-p.At), uint64(e.Attempts))
	p.Offset, p.At = e.Offset, e.At
	if e.Kind.Ends() {
		dst, p.AppendedAt = binary.AppendVarint(dst, e.AppendedAt-p.AppendedAt), e.AppendedAt
	}
	if first&hasKey != 0 {
		dst = binary.BigEndian.AppendUint64(dst, e.KeyHash)
	}
	if first&hasReason != 0 {
		dst, p.Reason = append(append(dst, byte(len(reason))), reason...), reason
	}
	if e.Kind == Copied {
		for _, v := range [...]uint64{uint64(e.To.Topic), uint64(e.To.Partition), uint64(e.To.Offset)} {
			dst = binary.AppendUvarint(dst, v)
		}
	}
	b.open = dst
	if len(dst) >= segmentBytes {
		b.closeSegment()
	}
}

func (b *Builder) closeSegment() {
	if len(b.open) > 0 {
		b.closed, b.open = append(binary.AppendUvarint(b.closed, uint64(len(b.open))), b.open...), b.open[:0]
	}
}

// Take returns the segments for [Log.Append], or nil, and empties the builder.
func (b *Builder) Take() []byte {
	b.closeSegment()
	segments := b.closed
	b.closed = nil
	return segments
}

// reader reads the fields of segments. After the first failure, it is empty and everything reads as zero.
type reader struct {
	b   []byte
	bad bool
}

func (r *reader) bytes(n uint64) []byte {
	if n > uint64(len(r.b)) {
		r.b, r.bad = nil, true
		return nil
	}
	field := r.b[:n]
	r.b = r.b[n:]
	return field
}

func (r *reader) byte() byte {
	if b := r.bytes(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.b, r.bad = nil, true
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *reader) varint() int64 {
	v := r.uvarint()
	return int64(v>>1) ^ -int64(v&1)
}

func (r *reader) uint64() uint64 {
	if b := r.bytes(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// decode calls visit for each event of some segments, and reports whether all are well-formed. It allocates nothing, so
// the event lacks its reason, and the arguments are valid only during the call.
func decode(segments []byte, visit func(subscription []byte, e *Event, reason []byte)) bool {
	var e Event
	for all := (reader{b: segments}); len(all.b) > 0; {
		r := reader{b: all.bytes(all.uvarint())}
		subscription := r.bytes(uint64(r.byte()))
		var lastReason []byte
		var appendedAt int64
		for e = (Event{}); len(r.b) > 0; {
			first := r.byte()
			e = Event{Kind: Kind(first & kindMask), Offset: e.Offset + protocol.Offset(r.varint()), At: e.At + r.varint(), Attempts: uint32(r.uvarint())}
			if e.Kind.Ends() {
				appendedAt += r.varint()
				e.AppendedAt = appendedAt
			}
			if first&hasKey != 0 {
				e.KeyHash = r.uint64()
			}
			if first&hasReason != 0 {
				lastReason = r.bytes(uint64(r.byte()))
			}
			if e.Kind == Copied {
				e.To = attr.Position{Topic: protocol.TopicID(r.uvarint()), Partition: protocol.Partition(r.uvarint()), Offset: protocol.Offset(r.uvarint())}
			}
			switch {
			case r.bad:
			case first&(hasReason|sameReason) != 0:
				visit(subscription, &e, lastReason)
			default:
				visit(subscription, &e, nil)
			}
		}
		if r.bad {
			return false
		}
	}
	return true
}
