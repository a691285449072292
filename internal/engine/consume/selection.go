package consume

import (
	"sync/atomic"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/keyscan"
	"github.com/trunkline/trunkline/internal/engine/keysnapshot"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// nearEnd is the distance from the end of the log within which matching cached records is cheaper than the filter index.
const nearEnd = 1024

// selection delivers for a stream that has key filters or reads a compacted partition. It belongs to the goroutine that
// calls Wait and Fill.
type selection struct {
	wire.KeySelection

	c            *Consumer
	subscription string // empty for a reader
	compacted    bool   // when the stream opened
	stopAtEnd    bool
	unaware      bool // the client is a reader that would not notice a recovery
	scanner      *keyscan.Scanner
	dense        bool         // the last step through the log matched too many records for the filter index to help
	queue        *streamQueue // nil without filters
	out          keyscan.Output
	viewed       protocol.Offset // the end of the last view of the index
	readBytes    int             // see Consumer.TakeScanned

	// held is the view whose latest values are being delivered, if they take more than one step.
	held atomic.Pointer[keysnapshot.Snapshot]

	// The following fields begin again with each activation.
	activation protocol.Activation
	snapshot   bool            // CaughtUp has yet to be sent
	scanned    protocol.Offset // nothing from the consumer's position up to here has to be delivered
	dispatched bool            // the queue was attached when Fill last looked
	plan       keyPlan
	unreported protocol.Offset // expired tombstones below it are not to be reported
}

var errClientTooOld = protocol.Errorf(protocol.CodeUnsupported,
	"the topic is compacted, and this client is too old to read it: upgrade the client to a release that supports compacted topics")

// checkSelection refuses a stream that the partition cannot serve as it asks.
func checkSelection(k *wire.KeySelection, compacted bool) error {
	switch {
	case k == nil && compacted:
		return errClientTooOld
	case k == nil:
		return nil
	case !compacted && (k.Latest || k.NeedsTombstones):
		return protocol.Errorf(protocol.CodeInvalidRequest, "the topic is not compacted, so it does not keep the latest value of each key")
	}
	return keyfilter.Validate(k.Filters...)
}

// openSelection gives the consumer a selection, unless it receives the log as it is.
func (m *Manager) openSelection(c *Consumer, o *wire.ConsumeOpen) error {
	var compacted bool
	if c.p.Compacted() {
		if err := c.p.ViewKeys(func(v *keyindex.View) error { compacted = v.Mode != keyindex.Paused; return nil }); err != nil {
			return err
		}
	}
	if o.Keys == nil && o.Sparse { // the client may not know yet that compaction was turned on
		return nil
	}
	if err := checkSelection(o.Keys, compacted); err != nil || !compacted && (o.Keys == nil || len(o.Keys.Filters) == 0) {
		return err
	}
	s := &selection{KeySelection: *o.Keys, c: c, subscription: o.Subscription, compacted: compacted, stopAtEnd: o.StopAtEnd, snapshot: o.Keys.Latest}
	s.unaware = !o.ChecksSkipped && o.Subscription == ""
	if len(s.Filters) > 0 {
		d, err := m.acquireDispatcher(c.p, protocol.TopicPartition{Topic: o.Topic, Partition: o.Partition})
		if err != nil {
			return err
		}
		s.queue = &streamQueue{d: d, c: c, filters: s.Filters}
	}
	s.scanner, c.keys = keyscan.NewScanner(c.p, s.Filters), s
	return nil
}

// opened completes the answer to the opening. A first stream is one before which the consumer has seen no record.
func (s *selection) opened(ok *wire.ConsumeOpenOK, first bool) error {
	if s == nil {
		return nil
	}
	if s.Latest {
		err := s.c.p.ViewKeys(func(v *keyindex.View) error {
			if s.viewed = v.Next; v.Behind() {
				return errIndexBehind
			}
			return nil
		})
		if err != nil {
			return err
		}
		// Bounds may be ahead of the index. A key that was deleted in between could be delivered, and its tombstone not.
		ok.Next = max(min(ok.Next, s.viewed), ok.From)
	}
	if first {
		s.Since = ok.Next
	}
	s.unreported = s.firstNeededTombstone() // a reader has no activation that would set it
	if err := s.checkLost(ok.From); err != nil && !first {
		return err
	}
	if end := max(s.viewed, ok.From); s.Latest && s.Since > end && s.Since > s.c.p.End() { // an open transaction holds the view back
		return protocol.Errorf(protocol.CodeOffsetOutOfRange, "the consumer began at offset %d, but the log ends at %d", s.Since, end)
	}
	return nil
}

// checkLost refuses a consumer that keeps a copy of the keys, if that reflects writes which a recovery has lost. No
// later record would undo them.
func (s *selection) checkLost(from protocol.Offset) error {
	// Below Since, the consumer is reading the values of a later state, and may have paused anywhere in an older gap.
	switch gap, lost := s.c.p.Gaps().Lost(max(from, s.Since)); {
	case lost && s.NeedsTombstones:
		return protocol.Errorf(protocol.CodeOffsetOutOfRange,
			"the changes from offset %d on were lost in a recovery, so the consumer must read the keys again from the beginning", gap.From)
	case lost && s.compacted && s.unaware: // after offset_out_of_range, such a client would retry for ever
		return protocol.Errorf(protocol.CodeInvalidRequest,
			"the changes from offset %d on were lost in a recovery: read the keys again from the beginning, or continue at offset %d", gap.From, gap.To)
	}
	return nil
}

// close releases the stream's snapshot and its place in the dispatcher. It is safe to call while Fill runs.
func (s *selection) close() {
	if s == nil {
		return
	}
	s.held.Swap(nil).Release()
	if s.queue != nil {
		s.queue.close()
	}
}

// ready reports whether Fill has work, apart from the growth of the log for a stream without filters.
func (s *selection) ready(activation protocol.Activation) bool {
	return s.snapshot || activation != s.activation || s.queue != nil && (!s.dispatched || s.queue.due.Load())
}

func (s *selection) matches(r *batch.Record) bool { return len(s.Filters) == 0 || s.scanner.Matches(r) }

// deliver takes one step: it passes on what the dispatcher has queued, or reads the index or the log by itself.
func (s *selection) deliver(sink Sink, d delivery) error {
	if d.activation != s.activation {
		if s.dispatched {
			s.queue.detach()
		}
		s.held.Swap(nil).Release()
		s.activation, s.snapshot, s.scanned, s.dispatched, s.plan = d.activation, s.Latest, d.from, false, keyPlan{}
		s.unreported = s.firstNeededTombstone()
	}
	if s.dispatched && s.deliverQueued(sink, d) {
		return nil
	}
	s.scanned = max(s.scanned, d.from)
	tail := s.c.p.TailStart()
	start, _ := s.c.p.Bounds()
	if s.snapshot || start <= s.scanned && s.scanned < tail {
		return s.deliverIndex(sink, d, start, tail)
	}
	s.plan = keyPlan{}
	switch {
	case s.queue == nil:
		return s.c.deliver(sink, d)
	case s.scanned < start && s.scanned == d.from:
		s.c.reportGap(sink, d, start)
		return nil
	}
	return s.deliverLog(sink, d)
}

// deliverQueued reports false if the stream has left the dispatcher and must read by itself.
func (s *selection) deliverQueued(sink Sink, d delivery) bool {
	buf := sink.BatchBuffer()
	first := len(buf)
	var records int
	if buf, s.scanned, records, s.dispatched = s.queue.take(buf, d.credit); len(buf) == first {
		return s.dispatched
	}
	s.send(sink, d, buf, len(buf)-first, records)
	return true
}

// deliverLog examines some of the log, and hands the stream to the dispatcher once it has caught up.
func (s *selection) deliverLog(sink Sink, d delivery) error {
	_, next := s.c.p.Bounds()
	s.begin(sink, d)
	var err error
	if from, until := s.scanned, min(next, d.until); from < until {
		skip := !s.dense && (next-from > nearEnd || !s.queue.d.cache.has(from))
		s.scanned, err = s.scanner.Scan(s.load, from, until, skip, &s.out)
		s.dense = keyscan.Dense(s.out.Records, s.scanned-from)
	}
	if err != nil {
		err = s.c.readFailed(s.scanned, err)
	}
	size, _ := s.finish(sink, d)
	if err == nil && s.out.Err == nil && d.until == noEnd && int64(size) < d.credit {
		s.dispatched, err = s.queue.attach(s.scanned, next)
	}
	return streamError(err, s.out.Err)
}

// load is a keyscan.Loader on the cache that all streams share.
func (s *selection) load(o protocol.Offset, maxBytes int) (*keyscan.Run, error) {
	run, loaded, err := s.queue.d.cache.get(o, min(maxBytes, s.c.m.cfg.ChunkBytes))
	if err != nil {
		return nil, err
	}
	if loaded {
		s.readBytes += run.Size
	}
	return &run.Run, nil
}

// begin starts a delivery in the sink's buffer.
func (s *selection) begin(sink Sink, d delivery) {
	s.out.Reset(sink.BatchBuffer(), d.from, int(min(d.credit, int64(s.c.m.cfg.ChunkBytes))))
}

// finish delivers the offsets that have been examined, and reports whether the activation still holds.
func (s *selection) finish(sink Sink, d delivery) (size int, active bool) {
	buf := s.out.Finish(s.scanned)
	size = len(buf) - s.out.First
	return size, s.send(sink, d, buf, size, s.out.Records)
}

// send delivers the last size bytes of buf, which end at s.scanned, and reports whether the activation still holds.
func (s *selection) send(sink Sink, d delivery, buf []byte, size, records int) bool {
	first := len(buf) - size
	buf = s.c.withoutResent(buf, first)
	size = len(buf) - first
	if !s.c.advance(d, s.scanned, size) {
		return false
	}
	if size > 0 {
		if d.activation != 0 && s.c.filtered() { // a reader has no activation
			s.c.noteReceived(buf[len(buf)-size:])
		}
		sink.Deliver(wire.DeliverHeader{Activation: d.activation, Next: s.scanned}, buf)
		s.c.countDelivery(size, uint64(records))
	}
	return true
}

// streamError returns the first error that is not nil as a *protocol.Error.
func streamError(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			e := wire.ErrorFrom(err)
			return e.Err()
		}
	}
	return nil
}

// TakeScanned returns how many bytes have been read for this stream alone since the last call, whether or not they
// matched its filters. The goroutine that calls Fill must call it.
func (c *Consumer) TakeScanned() int {
	if c.keys == nil {
		return 0
	}
	n := c.keys.readBytes + c.keys.scanner.ReadBytes
	c.keys.readBytes, c.keys.scanner.ReadBytes = 0, 0
	c.m.metrics.scanned.Add(float64(n))
	return n
}
