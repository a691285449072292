package state

import (
	"encoding/binary"
	"slices"

	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// runsPerProducer bounds what is remembered of a producer's past. A producer never has more than MaxInFlightBatches
// unanswered, and each batch makes at most one run, so that every repeat of an unanswered batch is recognised.
const runsPerProducer = protocol.MaxInFlightBatches

// run says where a stretch of sequences went: sequence seq+i has offset offset+i, for i < count. The run of a
// rejected batch has rejectedBit and the error code instead of an offset.
type run struct {
	seq    protocol.Sequence
	offset protocol.Offset
	count  uint64
}

const rejectedBit protocol.Offset = 1 << 63

// producer is what the partition knows of one producer.
type producer struct {
	id    protocol.ProducerID
	epoch protocol.ProducerEpoch
	next  protocol.Sequence // sequences below are in the log
	runs  []run             // oldest first, at most runsPerProducer
	used  int64             // leader's time of the last use, Unix ms; 0 until the table tracks use

	older, newer *producer // in its usage list
}

// fences reports whether an epoch of the producer is over: a later one has been opened or has written.
func (p *producer) fences(epoch protocol.ProducerEpoch) bool {
	return epoch < p.epoch && !injected.Bug("bug.zombie-writes")
}

// record remembers that sequences [p.next, p.next+count) went to [offset, offset+count).
func (p *producer) record(offset protocol.Offset, count uint64) {
	seq := p.next
	p.next += protocol.Sequence(count)
	if n := len(p.runs); n > 0 {
		last := &p.runs[n-1]
		if last.seq+protocol.Sequence(last.count) == seq && last.offset+protocol.Offset(last.count) == offset && offset < rejectedBit {
			last.count += count
			return
		}
		if n == runsPerProducer {
			copy(p.runs, p.runs[1:])
			p.runs = p.runs[:n-1]
		}
	}
	p.runs = append(p.runs, run{seq: seq, offset: offset, count: count})
}

// find returns the offset of sequence seq if all of [seq, seq+count) lies in one remembered run. It fails if the run is
// forgotten, or if the producer has regrouped its records for the repeat, so that no single offset would be right.
func (p *producer) find(seq protocol.Sequence, count uint64) (protocol.Offset, bool) {
	i, exact := slices.BinarySearchFunc(p.runs, seq, func(r run, s protocol.Sequence) int {
		switch {
		case r.seq < s:
			return -1
		case r.seq > s:
			return 1
		}
		return 0
	})
	if !exact {
		i-- // the run that begins before seq
	}
	if i < 0 {
		return 0, false
	}
	r := p.runs[i]
	skip := uint64(seq - r.seq)
	if skip >= r.count || count > r.count-skip {
		return 0, false
	}
	if r.offset >= rejectedBit {
		return r.offset, true
	}
	return r.offset + protocol.Offset(skip), true
}

// Producer returns what the partition knows of a producer.
func (s *State) Producer(id protocol.ProducerID) (protocol.ProducerEpoch, protocol.Sequence, bool) {
	p, ok := s.producers.byID[id]
	if !ok {
		return 0, 0, false
	}
	return p.epoch, p.next, true
}

// MayHaveEvicted reports whether an anonymous producer that was used within the last so many ms may have been evicted.
func (s *State) MayHaveEvicted(millis uint64) bool { return s.producers.turnedOverWithin(millis) }

// admit reports whether a batch is the next one of its producer. If it is not, the result is the answer to the batch.
func (s *State) admit(h *batch.Header) (*producer, Result, bool) {
	if h.Sparse {
		return nil, Result{Code: protocol.CodeUnsupported}, false
	}
	if s.Importing() {
		return nil, s.refusedWhileImporting(), false
	}
	if h.HasKafkaSequence() {
		return s.admitKafka(h)
	}
	p := s.producers.find(h.Producer, h.ProducerEpoch)
	if p == nil {
		if h.BaseSequence != 0 && !s.beginsRequest(h) {
			return nil, Result{Code: protocol.CodeProducerUnknown}, false
		}
		p = s.producers.admit(h.Producer, h.ProducerEpoch)
		if p == nil {
			return nil, Result{Code: protocol.CodeLimitExceeded}, false
		}
		p.next = h.BaseSequence
		return p, Result{}, true
	}
	if p.next == 0 && s.beginsRequest(h) { // The key has only been opened.
		p.next = h.BaseSequence
	}
	if p.fences(h.ProducerEpoch) {
		return nil, Result{Code: protocol.CodeProducerFenced, A: uint64(p.epoch)}, false
	}
	p.epoch = h.ProducerEpoch
	s.producers.touch(p)
	if h.BaseSequence < p.next && injected.Bug("bug.skip-dedupe") {
		return p, Result{}, true
	}
	switch {
	case h.BaseSequence == p.next:
		return p, Result{}, true
	case h.BaseSequence > p.next || h.NextSequence() > p.next:
		return nil, Result{Code: protocol.CodeOutOfSequence, A: uint64(p.next)}, false
	}
	return nil, p.duplicate(h.BaseSequence, h.Count), false
}

// duplicate returns the answer to a batch whose sequences the producer has used before.
func (p *producer) duplicate(seq protocol.Sequence, count uint32) Result {
	switch offset, ok := p.find(seq, uint64(count)); {
	case !ok || offset == unknownRun:
		return Result{Code: protocol.CodeProducerUnknown}
	case offset > rejectedBit && injected.Bug("bug.repeated-rejection-succeeds"):
		return Result{B: 1}
	case offset >= rejectedBit:
		return rejection(protocol.Code(offset - rejectedBit))
	default:
		return Result{A: uint64(offset), B: 1}
	}
}

// ProducerOpen announces an epoch of a producer. Result: its next sequence | 0.
func ProducerOpen(id protocol.ProducerID, epoch protocol.ProducerEpoch) Op {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 12), uint64(id))
	return Op{codeProducerOpen, binary.BigEndian.AppendUint32(b, uint32(epoch))}
}

func parseProducerOpen(payload []byte) (protocol.ProducerID, protocol.ProducerEpoch, bool) {
	if len(payload) != 12 {
		return 0, 0, false
	}
	return protocol.ProducerID(binary.BigEndian.Uint64(payload)), protocol.ProducerEpoch(binary.BigEndian.Uint32(payload[8:])), true
}

func (s *State) producerOpen(payload []byte) Result {
	id, epoch, ok := parseProducerOpen(payload)
	if !ok {
		return Result{Code: protocol.CodeInvalidRequest}
	}
	p := s.producers.find(id, epoch)
	if p == nil {
		p = s.producers.admit(id, epoch)
		if p == nil {
			return Result{Code: protocol.CodeLimitExceeded}
		}
	}
	if p.fences(epoch) {
		return Result{Code: protocol.CodeProducerFenced, A: uint64(p.epoch)}
	}
	p.epoch = epoch
	s.producers.touch(p)
	return Result{A: uint64(p.next)}
}

// producerOpened answers a ProducerOpen that needs no command. That is the case if the epoch is already open, and for a
// new anonymous producer, whose ID is unique and whose first batch registers it. A new epoch of a named producer needs
// a command, because it must fence the previous one.
func (s *State) producerOpened(payload []byte) (Result, bool) {
	id, epoch, _ := parseProducerOpen(payload)
	p := s.producers.byID[id]
	switch {
	case p != nil && p.epoch == epoch:
		return Result{A: uint64(p.next)}, true
	case p == nil && epoch == 0 && !id.Named(), isIdempotencyKey(id, epoch):
		return Result{}, true
	}
	return Result{}, false
}
