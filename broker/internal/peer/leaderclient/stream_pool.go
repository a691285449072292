package leaderclient

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/peer/relay"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	idleTimeout    = 10 * time.Second
	maxIdleStreams = 1024
)

// streamKey identifies the partition and the producer of a produce stream.
type streamKey struct {
	to    protocol.TopicPartition
	id    protocol.ProducerID
	epoch protocol.ProducerEpoch
}

// stream is an open produce stream without unanswered batches. One call at a time has it.
type stream struct {
	*relay.Stream
	replies *frame.Reader
	leader  protocol.BrokerID
	idle    *time.Timer // runs while it is kept
}

// streamPool holds the produce streams to other brokers.
type streamPool struct {
	client *relay.Client

	mu     sync.Mutex
	closed bool                  // guarded by mu
	idle   map[streamKey]*stream // that nobody uses; guarded by mu
}

func newStreamPool(cfg *Config) *streamPool {
	hello := wire.Hello{
		ClientName: fmt.Sprintf("broker %d", cfg.Self), ClientVersion: cfg.Version, MinVersion: protocol.MaxVersion, MaxVersion: protocol.MaxVersion,
	}
	// Other brokers show "courier" in place of a remote address, so operators may depend on the name.
	client := cfg.Relay.Client(hello, "courier", func() string { return access.Brokers })
	return &streamPool{client: client, idle: map[streamKey]*stream{}}
}

// open opens a stream to a leader and returns the producer's next sequence.
func (s *streamPool) open(ctx context.Context, leader protocol.BrokerID, at streamKey) (*stream, protocol.Sequence, error) {
	msg := &wire.ProduceOpen{Topic: at.to.Topic, Partition: at.to.Partition, Producer: at.id, ProducerEpoch: at.epoch}
	var ok wire.ProduceOpenOK
	up, err := s.begin(ctx, leader, protocol.KindProduceOpen, msg, protocol.KindProduceOpenOK, &ok)
	if err != nil {
		return nil, 0, err
	}
	st := &stream{Stream: up, replies: frame.NewReader(up), leader: leader}
	st.replies.Only(protocol.KindProduceAck, protocol.KindError)
	return st, ok.NextSequence, nil
}

// message is the body of a frame.
type message interface {
	Append([]byte) []byte
	Decode([]byte) error
}

// begin opens a stream to a broker with one frame, and decodes the first frame that comes back.
func (s *streamPool) begin(ctx context.Context, to protocol.BrokerID, kind protocol.Kind, msg message, replyKind protocol.Kind, reply message) (*relay.Stream, error) {
	up, first, err := s.client.Open(ctx, to, wire.AppendFrame(nil, kind, msg))
	if err != nil {
		return nil, err
	}
	if h, _ := frame.ParseHeader(first); h.Kind != replyKind {
		err = fmt.Errorf("broker %d answered a %s frame with a %s frame", to, kind, h.Kind)
	} else {
		err = reply.Decode(first[frame.HeaderSize:])
	}
	if err != nil {
		up.Release()
		return nil, err
	}
	return up, nil
}

// append sends a batch to a leader and waits for its answer.
func (s *streamPool) append(ctx context.Context, leader protocol.BrokerID, at streamKey, base protocol.Sequence, b []byte) (protocol.Offset, error) {
	if st := s.get(at, leader); st != nil {
		first, err := s.send(ctx, at, st, b)
		if err == nil || errors.As(err, new(*protocol.Error)) || ctx.Err() != nil {
			return first, err
		} // else the stream ended while nobody used it
	}
	st, next, err := s.open(ctx, leader, at)
	if err != nil {
		return 0, err
	}
	if next < base {
		st.Release()
		return 0, protocol.Errorf(protocol.CodeProducerUnknown, "partition %s expects sequence %d of producer %s, not %d", at.to, next, at.id, base)
	}
	return s.send(ctx, at, st, b)
}

// send sends a batch on a stream, which is kept if it can be used again.
func (s *streamPool) send(ctx context.Context, at streamKey, st *stream, b []byte) (protocol.Offset, error) {
	unlink := context.AfterFunc(ctx, func() { st.Reset(protocol.CodeClosing) })
	_, unsent := st.Write(frame.Append(nil, protocol.KindProduce, b))
	first, err := st.readAck() // a refusal tells more than that nobody read on
	if unsent != nil && !errors.As(err, new(*protocol.Error)) {
		err = unsent
	}
	if unlink() && err == nil {
		s.put(at, st)
	} else {
		st.Release()
	}
	return first, err
}

// readAck reads the answer to a batch.
func (st *stream) readAck() (protocol.Offset, error) {
	kind, body, err := st.replies.Next()
	if err != nil {
		return 0, fmt.Errorf("broker %d has not answered: %w", st.leader, err)
	}
	if kind == protocol.KindError {
		var e wire.Error
		if err := e.Decode(body); err != nil {
			return 0, err
		}
		return 0, e.Err()
	}
	var ack wire.ProduceAck
	if err := ack.Decode(body); err != nil {
		return 0, err
	}
	if ack.Code != 0 {
		return 0, &protocol.Error{Code: ack.Code, Message: ack.Message, Leader: ack.Leader, Epoch: ack.Epoch}
	}
	return ack.BaseOffset, nil
}

// get removes and returns the idle stream for a key, or nil if there is none to this leader.
func (s *streamPool) get(at streamKey, leader protocol.BrokerID) *stream {
	s.mu.Lock()
	st := s.idle[at]
	delete(s.idle, at)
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

// put keeps a stream for the next call with the same key.
func (s *streamPool) put(at streamKey, st *stream) {
	s.mu.Lock()
	old := s.idle[at]
	if s.closed || old == nil && len(s.idle) >= maxIdleStreams {
		old = st
	} else {
		st.idle = time.AfterFunc(idleTimeout, func() { s.expire(at, st) })
		s.idle[at] = st
	}
	s.mu.Unlock()
	if old != nil {
		old.Release()
	}
}

func (s *streamPool) expire(at streamKey, st *stream) {
	s.mu.Lock()
	unused := s.idle[at] == st
	if unused {
		delete(s.idle, at)
	}
	s.mu.Unlock()
	if unused {
		st.Release()
	}
}

// close ends all streams. Nobody may use one.
func (s *streamPool) close() {
	s.mu.Lock()
	all := s.idle
	s.idle, s.closed = nil, true
	s.mu.Unlock()
	for _, st := range all {
		st.idle.Stop()
		st.Release()
	}
	s.client.Close()
}
