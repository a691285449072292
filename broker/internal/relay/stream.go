package relay

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/libp2p/go-yamux/v5"

	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/protocol"
)

// ResetError says that the other end gave a stream up.
type ResetError struct{ Code protocol.Code }

func (e *ResetError) Error() string { return "relay: the stream was reset: " + e.Code.String() }

// ErrLost says that the connection to the other broker has ended.
var ErrLost = errors.New("relay: the connection to the other broker is lost")

// Stream is one end of a relayed stream. Unlike a client's, it is reset in both directions at once; what was sent before its Close arrives.
type Stream struct {
	mux       *yamux.Stream
	ctx       context.Context
	cancel    context.CancelFunc
	unlink    func() bool // from what ends it
	onRelease func()      // called by Release; may be nil
	once      sync.Once   // for both

	mu      sync.Mutex
	written bool           // guarded by mu, as what follows
	stopped *protocol.Code // to be told once written
}

var _ transport.Stream = (*Stream)(nil)

// newStream wraps s, which is reset when ctx ends.
func newStream(ctx context.Context, s *yamux.Stream) *Stream {
	st := &Stream{mux: s}
	st.ctx, st.cancel = context.WithCancel(ctx)
	st.unlink = context.AfterFunc(ctx, func() { _ = s.ResetWithError(uint32(protocol.CodeClosing)) })
	return st
}

// Read implements transport.Stream.
func (s *Stream) Read(b []byte) (int, error) {
	n, err := s.mux.Read(b)
	if n > 0 && err != nil {
		// A deadline that passed just now kept the multiplexer from telling the sender of the room that it made. It never makes up for it.
		s.Reset(protocol.CodeTimeout)
	}
	return n, s.translateError(err)
}

// Write implements transport.Stream.
func (s *Stream) Write(b []byte) (int, error) {
	n, err := s.mux.Write(b)
	return n, s.translateError(err)
}

// translateError translates an error of the multiplexer. Its errors of a lost connection may wrap an EOF or a timeout, which mean something
// else to a stream.
func (s *Stream) translateError(err error) error {
	var reset *yamux.StreamError
	switch {
	case err == nil || err == io.EOF || err == yamux.ErrTimeout: //nolint:errorlint // those of a lost connection wrap what ended it
		return err
	case errors.As(err, &reset):
		err = &ResetError{protocol.Code(reset.ErrorCode)}
	default:
		err = ErrLost
	}
	s.cancel()
	return err
}

// Close implements transport.Stream.
func (s *Stream) Close() error {
	s.mu.Lock()
	s.written = true
	stopped := s.stopped
	s.mu.Unlock()
	err := s.mux.CloseWrite()
	s.cancel()
	if stopped != nil {
		_ = s.mux.ResetWithError(uint32(*stopped))
	}
	return err
}

// StopReading implements transport.Stream. The peer hears of it when writing is over, too.
func (s *Stream) StopReading(code protocol.Code) {
	s.mu.Lock()
	written := s.written
	if s.stopped == nil {
		s.stopped = &code
	}
	s.mu.Unlock()
	if written {
		_ = s.mux.ResetWithError(uint32(code)) // always nil
	}
}

// Reset implements transport.Stream.
func (s *Stream) Reset(code protocol.Code) {
	s.mu.Lock()
	s.written = true
	s.mu.Unlock()
	_ = s.mux.ResetWithError(uint32(code)) // always nil
	s.cancel()
}

// Release implements transport.Stream.
func (s *Stream) Release() {
	s.once.Do(func() {
		s.Reset(protocol.CodeClosing)
		s.unlink()
		if s.onRelease != nil {
			s.onRelease()
		}
	})
}

// SetReadDeadline implements transport.Stream.
func (s *Stream) SetReadDeadline(t time.Time) error { return s.mux.SetReadDeadline(t) }

// SetWriteDeadline implements transport.Stream.
func (s *Stream) SetWriteDeadline(t time.Time) error { return s.mux.SetWriteDeadline(t) }

// Prefer implements transport.Stream: all are equal.
func (s *Stream) Prefer() {}

// Context implements transport.Stream.
func (s *Stream) Context() context.Context { return s.ctx }
