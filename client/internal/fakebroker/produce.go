package fakebroker

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/quic-go/quic-go"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// led finds a partition that this node leads or relays. Called with Cluster.mu held.
func (s *session) led(tp protocol.TopicPartition) (*partition, error) {
	p, err := s.n.c.partition(tp)
	if err != nil {
		return nil, err
	}
	if !s.reaches(p.leader) {
		return nil, p.notLeader()
	}
	return p, nil
}

// reaches reports whether streams for a node may be opened here. Called with Cluster.mu held.
func (s *session) reaches(id protocol.BrokerID) bool {
	n := s.n.c.nodes[id]
	return id == s.n.id || s.relays.Load() && !s.n.cutOff && n != nil && n.up()
}

// produce serves a produce stream.
func (s *session) produce(ctx context.Context, st netStream, r *frame.Reader, body []byte) error {
	var open wire.ProduceOpen
	if err := open.Decode(body); err != nil {
		return err
	}
	tp := protocol.TopicPartition{Topic: open.Topic, Partition: open.Partition}
	c := s.n.c
	if c.cfg.Opening != nil {
		c.cfg.Opening()
	}
	c.mu.Lock()
	p, err := s.led(tp)
	if err != nil {
		c.mu.Unlock()
		return err
	}
	var derived protocol.ProducerID
	if open.IdempotencyKey != "" {
		derived = protocol.IdempotentProducer(Me, open.IdempotencyKey)
		open.Producer, open.ProducerEpoch = derived, protocol.IdempotencyEpoch
	}
	opening := state.ProducerOpen(open.Producer, open.ProducerEpoch)
	if derived != 0 && open.Claim != 0 {
		opening = state.KeyClaim(derived, open.Claim)
	}
	opened, err := p.do(opening)
	mayRepeat := open.UnansweredMillis != 0 && opened.A == 0 && p.evicted
	if err == nil && mayRepeat {
		err = protocol.Errorf(protocol.CodeProducerUnknown, "the producer may have been evicted")
	}
	ok := &wire.ProduceOpenOK{Epoch: p.st.Epoch, NextSequence: protocol.Sequence(opened.A), Producer: derived, Skipped: wire.NewSkipped(p.st.Gaps())}
	ok.Digests = derived != 0
	lost := p.lost
	c.mu.Unlock()
	if err != nil {
		return err
	}
	if c.cfg.Opened != nil {
		c.cfg.Opened(ok)
	}
	if _, err := st.Write(wire.AppendFrame(nil, protocol.KindProduceOpenOK, ok)); err != nil {
		return err
	}
	// A deposed leader reports that on all its streams, even on idle ones.
	stop := make(chan struct{})
	deposed := make(chan struct{})
	go func() {
		defer close(deposed)
		select {
		case <-lost:
			st.CancelRead(0)
		case <-stop:
		case <-ctx.Done():
		}
	}()
	err = s.batches(st, r, tp, &open)
	close(stop)
	<-deposed
	select {
	case <-lost:
		if !errors.Is(err, errBreak) {
			c.mu.Lock()
			defer c.mu.Unlock()
			return p.notLeader()
		}
	default:
	}
	return err
}

// batches appends batches until the stream ends.
func (s *session) batches(st netStream, r *frame.Reader, tp protocol.TopicPartition, open *wire.ProduceOpen) error {
	conditional, limit := open.Conditional, int(s.n.c.cfg.MaxBatchBytes)
	if open.Import {
		limit = protocol.MaxBatchBytesLimit
	}
	for {
		kind, body, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if kind != protocol.KindProduce {
			return protocol.Errorf(protocol.CodeUnexpectedFrame, "%s", kind)
		}
		h, err := batch.Check(body, limit)
		if err != nil {
			return err
		}
		var fault Fault
		if f := s.n.c.cfg.Produce; f != nil {
			fault = f(tp, h)
		}
		if done, err := s.apply(st, tp, body, h, conditional, fault); done {
			return err
		}
	}
}

// apply handles one batch as its fault dictates, and reports whether the stream has ended.
func (s *session) apply(
	st netStream, tp protocol.TopicPartition, b []byte, h batch.Header, conditional bool, fault Fault,
) (bool, error) {
	ack := &wire.ProduceAck{BaseSequence: h.BaseSequence, Count: h.Count}
	switch fault.Action {
	case Swallow:
		return true, errBreak
	case RefuseStream:
		return true, protocol.Errorf(fault.Code, "as the test wants it")
	}
	var err error
	if fault.Action != Refuse {
		forbidden := s.n.c.authorizeBatch(tp.Topic, b)
		s.n.c.mu.Lock()
		var p *partition
		if p, err = s.led(tp); err == nil {
			err = forbidden
		}
		if err == nil {
			err = p.checkKeyOptions(b, conditional)
		}
		if err == nil {
			err = p.c.checkPlacement(tp, b)
		}
		if err == nil {
			*ack, err = p.append(b, h)
		}
		s.n.c.mu.Unlock()
		if err != nil {
			e := wire.ErrorFrom(err)
			s.refused(e.Err())
		}
	}
	switch fault.Action {
	case LoseAck:
		return true, errBreak
	case LoseConn:
		_ = s.qc.CloseWithError(quic.ApplicationErrorCode(protocol.CodeClosing), "fault")
		return true, errBreak
	case Panic:
		_ = s.qc.CloseWithError(quic.ApplicationErrorCode(protocol.CodeInternal), "fault")
		return true, errBreak
	case Refuse, AppendRefuse:
		err = protocol.Errorf(fault.Code, "as the test wants it")
	}
	if err != nil {
		e := wire.ErrorFrom(err)
		ack.Code, ack.Message, ack.Leader, ack.Epoch = e.Code, e.Message, e.Leader, e.Epoch
		st.CancelRead(0) // the client's write may fail before the answer arrives
	}
	if _, werr := st.Write(wire.AppendFrame(nil, protocol.KindProduceAck, ack)); werr != nil {
		return true, errBreak
	}
	return err != nil, nil
}

// checkKeyOptions refuses a batch whose keys or conditions a compacted topic or the stream does not allow.
func (p *partition) checkKeyOptions(b []byte, conditional bool) error {
	if p.keys == nil && !conditional {
		return nil
	}
	writes, err := keyindex.Decode(b, nil)
	rejectable := slices.ContainsFunc(writes, func(w keyindex.Write) bool { return w.MayBeRejected() })
	switch {
	case p.keys == nil && rejectable:
		return protocol.Errorf(protocol.CodeInvalidRequest, "the topic is not compacted, so it cannot check conditions or leases")
	case p.keys == nil:
		return nil
	case rejectable && !conditional:
		return protocol.Errorf(protocol.CodeInvalidRequest, "a record has a condition or a lease, but its stream was not opened as conditional")
	}
	return err
}
