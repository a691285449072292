package relay

import (
	"context"
	"sync"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/mux"
)

// ErrLost says that the connection to the other broker has ended.
var ErrLost = mux.ErrLost

// Stream is one end of a relayed stream.
type Stream struct {
	*mux.Stream
	onRelease func() // may be nil
	once      sync.Once
}

// clientStream returns a stream that is reset when its client ends.
func clientStream(client context.Context, s *mux.Stream) *Stream {
	unlink := context.AfterFunc(client, func() { s.Reset(protocol.CodeClosing) })
	return &Stream{Stream: s, onRelease: func() { unlink() }}
}

// Release implements transport.Stream. It is idempotent.
func (s *Stream) Release() {
	s.Stream.Release()
	if s.onRelease != nil {
		s.once.Do(s.onRelease)
	}
}
