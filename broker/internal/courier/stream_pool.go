package courier

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/broker/internal/relay"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	idleFor     = 10 * time.Second
	idleStreams = 1024
)

// route is what a produce stream is for.
type route struct {
	to    protocol.TopicPartition
	id    protocol.ProducerID
	epoch protocol.ProducerEpoch
}

// stream is an open produce stream without unanswered batches. One call at a time has it.
type stream struct {
	*relay.Stream
	answers *frame.Reader
	leader  protocol.BrokerID
	idle    *time.Timer // runs while it is kept
}

// streams are the produce streams to other brokers.
type streams struct {
	clients []*relay.Client // one for each token
	token   atomic.Uint32   // of the client that is let in, as far as is known

	mu     sync.Mutex
	closed bool              // guarded by mu
	kept   map[route]*stream // that nobody uses; guarded by mu
}

func newStreams(cfg *Config) *streams {
	s := &streams{kept: map[route]*stream{}}
	hello := wire.Hello{
		ClientName: fmt.Sprintf("broker %d", cfg.Self), ClientVersion: cfg.Version, MinVersion: protocol.MaxVersion, MaxVersion: protocol.MaxVersion,
	}
	tokens := cfg.Tokens
	if len(tokens) == 0 {
		tokens = [][]byte{nil}
	}
	for _, hello.Token = range tokens {
		s.clients = append(s.clients, cfg.Relay.Client(hello, "courier", func() string { return access.Brokers }))
	}
	return s
}

// open opens a stream to a leader and returns the producer's next sequence.
func (s *streams) open(ctx context.Context, leader protocol.BrokerID, at route) (*stream, protocol.Sequence, error) {
	msg := &wire.ProduceOpen{Topic: at.to.Topic, Partition: at.to.Partition, Producer: at.id, ProducerEpoch: at.epoch}
	token := s.token.Load()
	up, first, err := s.clients[token].Open(ctx, leader, wire.AppendFrame(nil, protocol.KindProduceOpen, msg))
	if err != nil {
		if errors.Is(err, protocol.ErrUnauthorized) {
			s.token.CompareAndSwap(token, (token+1)%uint32(len(s.clients)))
		}
		return nil, 0, err
	}
	var ok wire.ProduceOpenOK
	if h, _ := frame.ParseHeader(first); h.Kind != protocol.KindProduceOpenOK {
		err = fmt.Errorf("broker %d answered an open request with a %s frame", leader, h.Kind)
	} else {
		err = ok.Decode(first[frame.HeaderSize:])
	}
	if err != nil {
		up.Release()
		return nil, 0, err
	}
	st := &stream{Stream: up, answers: frame.NewReader(up), leader: leader}
	st.answers.Only(protocol.KindProduceAck, protocol.KindError)
	return st, ok.NextSequence, nil
}

// append sends a batch to a leader and waits for its answer.
func (s *streams) append(ctx context.Context, leader protocol.BrokerID, at route, base protocol.Sequence, b []byte) error {
	if st := s.take(at, leader); st != nil {
		err := s.send(ctx, at, st, b)
		var pe *protocol.Error
		if err == nil || errors.As(err, &pe) || ctx.Err() != nil {
			return err
		} // else the stream ended while nobody used it
	}
	st, next, err := s.open(ctx, leader, at)
	if err != nil {
		return err
	}
	if next < base {
		st.Release()
		return protocol.Errorf(protocol.CodeProducerUnknown, "partition %s expects sequence %d of producer %s, not %d", at.to, next, at.id, base)
	}
	return s.send(ctx, at, st, b)
}

// send sends a batch on a stream, which is kept if it can be used again.
func (s *streams) send(ctx context.Context, at route, st *stream, b []byte) error {
	unlink := context.AfterFunc(ctx, func() { st.Reset(protocol.CodeClosing) })
	_, unsent := st.Write(frame.Append(nil, protocol.KindProduce, b))
	err := st.answer() // a refusal tells more than that nobody read on
	var pe *protocol.Error
	if unsent != nil && !errors.As(err, &pe) {
		err = unsent
	}
	if unlink() && err == nil {
		s.keep(at, st)
	} else {
		st.Release()
	}
	return err
}

// answer reads the answer to a batch.
func (st *stream) answer() error {
	kind, body, err := st.answers.Next()
	if err != nil {
		return fmt.Errorf("broker %d has not answered: %w", st.leader, err)
	}
	if kind == protocol.KindError {
		var e wire.Error
		if err := e.Decode(body); err != nil {
			return err
		}
		return e.Err()
	}
	var ack wire.ProduceAck
	if err := ack.Decode(body); err != nil {
		return err
	}
	if ack.Code != 0 {
		return &protocol.Error{Code: ack.Code, Message: ack.Message, Leader: ack.Leader, Epoch: ack.Epoch}
	}
	return nil
}

// take returns the stream that is kept for a route, nil if there is none to this leader.
func (s *streams) take(at route, leader protocol.BrokerID) *stream {
	s.mu.Lock()
	st := s.kept[at]
	delete(s.kept, at)
	s.mu.Unlock()
	if st == nil {
		return nil
	}
	st.idle.Stop()
	if st.leader != leader {
		st.Release()
		return nil
	}
	return st
}

// keep keeps a stream for the next call on its route.
func (s *streams) keep(at route, st *stream) {
	s.mu.Lock()
	old := s.kept[at]
	if s.closed || old == nil && len(s.kept) >= idleStreams {
		old = st
	} else {
		st.idle = time.AfterFunc(idleFor, func() { s.expire(at, st) })
		s.kept[at] = st
	}
	s.mu.Unlock()
	if old != nil {
		old.Release()
	}
}

func (s *streams) expire(at route, st *stream) {
	s.mu.Lock()
	unused := s.kept[at] == st
	if unused {
		delete(s.kept, at)
	}
	s.mu.Unlock()
	if unused {
		st.Release()
	}
}

// close ends all streams. Nobody may use one.
func (s *streams) close() {
	s.mu.Lock()
	all := s.kept
	s.kept, s.closed = nil, true
	s.mu.Unlock()
	for _, st := range all {
		st.idle.Stop()
		st.Release()
	}
	for _, c := range s.clients {
		c.Close()
	}
}
