package sessionstore

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/mqtt/publisher"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// partitionKeySize is the size of a topic and a partition in a key.
const partitionKeySize = 12

// fullPause is the time between two attempts to publish to a full partition with queue retention.
const fullPause = time.Second

// maxDeferred bounds the tombstones that wait for another write.
const maxDeferred = 256

// outboxProducers has the producer of each coordinator's outboxes.
var outboxProducers = func() (ids [Partitions]protocol.ProducerID) {
	for n := range ids {
		ids[n] = protocol.InternalProducer(fmt.Sprintf("sessions outbox %d", n))
	}
	return ids
}()

// outbox holds the records for one partition. It has a goroutine while it has records.
type outbox struct {
	to protocol.TopicPartition

	// store.mu guards these fields.
	queue      []*outgoing
	running    bool
	progressed time.Time // when the queue was last empty or has last shrunk
	full       bool      // the partition has refused the oldest records, because it has reached its size limit
	busy       bool      // the goroutine has taken a batch

	numbered, numberedBytes int // the oldest records, if numberAhead has made them the next batch

	// These fields belong to the goroutine while it is busy.
	opened  bool
	next    protocol.Sequence
	sending *numberedBatch // the batch that may have been appended; nil if there is none

	retainer *publisher.Retainer // nil until the outbox is first opened
}

// numberedBatch says that the records up to last are appended from the sequence first on.
type numberedBatch struct {
	first protocol.Sequence
	last  uint64
}

// batchRecord returns the record that numbers the next batch, which ends with the record last.
func (o *outbox) batchRecord(last uint64) batch.Record {
	return batch.Record{Key: o.key(keyBatch), Value: be.AppendUint64(be.AppendUint64(nil, uint64(o.next)), last)}
}

// outgoing is a record in an outbox.
type outgoing struct {
	outbox   *outbox
	number   uint64
	session  string // whose later messages must wait for the record; empty if there is none
	encoded  []byte
	holder   budget.Holder
	charged  bool
	deadline time.Time // see publishPatience
	done     chan struct{}
	err      error // set before done is closed

	plain          bool // it is valid and not retained, so nothing can refuse it before the append
	releaseFollows bool // its client will release it, which is another write
}

func (o *outbox) key(prefix byte) []byte { return partitionKey(prefix, o.to) }

func partitionKey(prefix byte, tp protocol.TopicPartition) []byte {
	return be.AppendUint32(be.AppendUint64([]byte{prefix}, uint64(tp.Topic)), uint32(tp.Partition))
}

// outbox returns the outbox of a partition; mu is held.
func (s *store) outbox(to protocol.TopicPartition) *outbox {
	o := s.outboxes[to]
	if o == nil {
		o = &outbox{to: to}
		s.outboxes[to] = o
	}
	return o
}

func parsePartition(key []byte) protocol.TopicPartition {
	return protocol.TopicPartition{Topic: protocol.TopicID(be.Uint64(key)), Partition: protocol.Partition(be.Uint32(key[8:]))}
}

func (s *store) loadOutgoing(key, value []byte) error {
	if len(key) != partitionKeySize+8 {
		return keyindex.ErrDamaged
	}
	// The record's account is not stored, so the brokers are charged.
	holder := budget.Holder{Account: access.Brokers, Target: budget.Partition(parsePartition(key))}
	s.queueOutgoing(s.outbox(parsePartition(key)), be.Uint64(key[partitionKeySize:]), bytes.Clone(value), holder)
	return nil
}

func (s *store) loadBatch(key, value []byte) error {
	if len(key) != partitionKeySize || len(value) != 16 {
		return keyindex.ErrDamaged
	}
	b := &numberedBatch{protocol.Sequence(be.Uint64(value)), be.Uint64(value[8:])}
	s.outbox(parsePartition(key)).sending, s.lastOutgoing = b, max(s.lastOutgoing, b.last)
	return nil
}

// queueOutgoing adds a record to the memory of an outbox; mu is held.
func (s *store) queueOutgoing(o *outbox, number uint64, encoded []byte, holder budget.Holder) *outgoing {
	if len(o.queue) == 0 {
		o.progressed = time.Now()
	}
	m := &outgoing{outbox: o, number: number, encoded: encoded, deadline: o.progressed.Add(publishPatience), done: make(chan struct{})}
	if r, err := publisher.Decode(encoded); err == nil {
		m.session, m.plain = string(attr.ParseMessage(r.Headers).ClientID), !publisher.IsRetained(&r)
	}
	s.countPending(m.session, o, 1)
	o.queue = append(o.queue, m)
	s.lastOutgoing = max(s.lastOutgoing, number)
	// A will cannot be refused any more. Forcing it into the budget would take the room of other accounts.
	m.holder, m.charged = holder, s.c.cfg.Budget.TryAcquire(holder, len(encoded))
	if !m.charged {
		s.overdrawn.add(holder.Account, usage{bytes: len(encoded)}, 1)
	}
	return m
}

// countPending changes the number of a session's records in an outbox; mu is held.
func (s *store) countPending(session string, o *outbox, change int) {
	counts := s.pending[session]
	if counts == nil {
		counts = map[*outbox]int{}
		s.pending[session] = counts
	}
	counts[o] += change
	if counts[o] == 0 {
		delete(counts, o)
	}
	if len(counts) == 0 {
		delete(s.pending, session)
	}
}

// releaseOutgoing returns the memory of a record; mu is held.
func (s *store) releaseOutgoing(m *outgoing) {
	if m.charged {
		s.c.cfg.Budget.Release(m.holder, len(m.encoded))
	} else {
		s.overdrawn.add(m.holder.Account, usage{bytes: len(m.encoded)}, -1)
	}
	m.charged = false
}

// publish adds a record to an outbox as part of the edit.
func (u *edit) publish(to protocol.TopicPartition, encoded []byte) *outgoing {
	o := u.s.outbox(to)
	m := u.s.queueOutgoing(o, u.s.lastOutgoing+1, encoded, u.holder(to))
	u.records = append(u.records, batch.Record{Key: be.AppendUint64(o.key(keyOutgoing), m.number), Value: encoded})
	u.numberAhead(o, m)
	u.s.startOutbox(o)
	return m
}

// numberAhead stores the sequence number of an outbox's newest record together with the record, which saves a commit.
// That number is known only while no batch is under way.
func (u *edit) numberAhead(o *outbox, m *outgoing) {
	isNext := !o.busy && o.opened && o.numbered == len(o.queue)-1
	if !isNext || !m.plain || !u.s.c.cfg.Publisher.Fits(o.numbered, o.numberedBytes, len(m.encoded)) {
		return
	}
	o.numbered, o.numberedBytes = o.numbered+1, o.numberedBytes+len(m.encoded)
	if !slices.Contains(u.numbered, o) {
		u.numbered = append(u.numbered, o)
	}
}

// startOutbox runs the goroutine of an outbox if it has work; mu is held.
func (s *store) startOutbox(o *outbox) {
	if o.running || len(o.queue) == 0 || s.Stopped() {
		return
	}
	o.running = true
	s.Go(func() {
		for next, stored, numbered := s.nextBatch(o); len(next) > 0; next, stored, numbered = s.nextBatch(o) {
			if err := s.forward(o, next, stored, numbered); err != nil {
				s.Fail(err)
				return
			}
		}
	})
}

// nextBatch returns the oldest records, a channel that is closed when they are committed, and whether that includes
// their sequence numbers. If there are none, the goroutine has ended.
func (s *store) nextBatch(o *outbox) (next []*outgoing, stored <-chan struct{}, numbered bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, numbered := o.numbered, o.numbered > 0
	for size := 0; !numbered && n < len(o.queue) && s.c.cfg.Publisher.Fits(n, size, len(o.queue[n].encoded)); n++ {
		size += len(o.queue[n].encoded)
	}
	o.running, o.busy, o.numbered, o.numberedBytes = n > 0, n > 0, 0, 0
	return slices.Clone(o.queue[:n]), s.written, numbered
}

// forward takes one step towards publishing the oldest records. An error ends the store.
func (s *store) forward(o *outbox, next []*outgoing, stored <-chan struct{}, numbered bool) error {
	if !o.opened {
		if err := s.Await(s.Context(), stored); err != nil { // the epoch is committed too
			return err
		}
		return s.openOutbox(o, next)
	}
	records := make([]batch.Record, len(next))
	for i, m := range next {
		var err error
		if records[i], err = publisher.Decode(m.encoded); err != nil {
			return s.finish(o, next[i:i+1], err)
		}
	}
	awaitRetained := func() {}
	if slices.ContainsFunc(records, func(r batch.Record) bool { return publisher.IsRetained(&r) }) {
		if err := s.Await(s.Context(), stored); err != nil {
			return err
		}
		var refused map[int]error
		refused, awaitRetained = o.retainer.Prepare(s.Context(), o.to, records, s.c.cfg.HasQueueRetention(o.to.Topic))
		if len(refused) > 0 {
			var failed []*outgoing
			var why error
			for i, err := range refused {
				failed, why = append(failed, next[i]), err
			}
			return s.finish(o, failed, why)
		}
	}
	o.sending = &numberedBatch{o.next, next[len(next)-1].number}
	if !numbered {
		s.mu.Lock()
		stored = s.write(o.batchRecord(o.sending.last))
		s.mu.Unlock()
	}
	if err := s.Await(s.Context(), stored); err != nil {
		return err
	}
	failpoint.Hit("beforeSessionForward")
	err := s.c.cfg.Publisher.Append(s.Context(), o.to, s.producer, s.epoch, o.next, records)
	o.opened, o.next = err == nil, o.next+protocol.Sequence(len(records))
	if publisher.MustReopen(err) {
		return nil
	}
	if state.IsFull(err) { // the records are acknowledged, and the partition's subscriptions will make room
		s.mu.Lock()
		o.full = true
		s.mu.Unlock()
		wait.For(s.Context(), fullPause)
		return nil
	}
	if err == nil {
		failpoint.Hit("afterSessionForward")
		awaitRetained()
	}
	return s.finish(o, next, err)
}

// openOutbox fences the earlier producers of an outbox, and finishes the records that one of them has appended.
func (s *store) openOutbox(o *outbox, next []*outgoing) (err error) {
	if o.retainer == nil {
		producer := protocol.InternalProducer(fmt.Sprintf("sessions retainer %d %s", s.Number, o.to))
		o.retainer = s.c.cfg.Publisher.NewRetainer(producer, s.epoch)
	}
	if o.next, err = s.c.cfg.Appender.Open(s.Context(), o.to, s.producer, s.epoch); err != nil {
		if !errors.Is(err, protocol.ErrTopicNotFound) { // another refusal may pass, and the records are acknowledged
			return s.retryOpen(o, err)
		}
		return s.finish(o, next, err)
	}
	o.opened = true
	if o.sending == nil || o.next <= o.sending.first {
		return nil
	}
	s.mu.Lock()
	appended := slices.DeleteFunc(slices.Clone(o.queue), func(m *outgoing) bool { return m.number > o.sending.last })
	s.mu.Unlock()
	return s.finish(o, appended, nil)
}

// retryOpen pauses after a partition has refused the producer.
func (s *store) retryOpen(o *outbox, err error) error {
	if errors.Is(err, protocol.ErrProducerFenced) || s.Stopped() {
		return err
	}
	s.c.cfg.Log.Warn("wills and QoS 2 messages wait for a partition", "partition", o.to, "err", err)
	wait.For(s.Context(), 10*time.Second)
	return nil
}

// isRefusal reports whether an error is the partition's answer to the records, rather than a failure of this store.
func (s *store) isRefusal(err error) bool {
	return !s.Stopped() && !errors.Is(err, protocol.ErrProducerFenced) && errors.As(err, new(*protocol.Error))
}

// finish removes records that were appended or refused. It returns the error if that says nothing about the records.
func (s *store) finish(o *outbox, finished []*outgoing, err error) error {
	if err != nil && !s.isRefusal(err) {
		return err
	}
	if err != nil {
		s.c.drop(s.Number, len(finished), fmt.Errorf("partition %v refused them: %w", o.to, err))
		s.c.cfg.Log.Warn("a partition has refused wills or QoS 2 messages", "partition", o.to, "messages", len(finished), "err", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	tombstones := []batch.Record{{Key: o.key(keyBatch)}}
	for _, m := range finished {
		tombstones = append(tombstones, batch.Record{Key: be.AppendUint64(o.key(keyOutgoing), m.number)})
		s.countPending(m.session, o, -1)
		s.releaseOutgoing(m)
		m.encoded, m.err = nil, err
		close(m.done)
	}
	// A successor finds out by itself that records were appended, so their tombstones can share the commit of the
	// release.
	if err == nil && len(s.deferred)+len(tombstones) <= maxDeferred && slices.ContainsFunc(finished, func(m *outgoing) bool { return m.releaseFollows }) {
		s.deferred = append(s.deferred, tombstones...)
	} else {
		s.write(tombstones...)
	}
	o.sending, o.queue = nil, slices.DeleteFunc(o.queue, func(m *outgoing) bool { return m.encoded == nil })
	o.progressed, o.full = time.Now(), false
	return nil
}
