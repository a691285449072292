package conn

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/frame"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Stream is one bidirectional stream. Its Reader belongs to one goroutine, Write to one other.
type Stream struct {
	*frame.Reader
	qs   linkStream
	conn *Conn
}

// Write sends whole frames. It blocks while the broker does not read.
func (s *Stream) Write(b []byte) error {
	_, err := s.qs.Write(b)
	return s.conn.streamErr(err)
}

// TryWrite is like Write if that needs no wait, and reports whether it wrote. Otherwise it sends nothing, and leaves
// any error to Write.
func (s *Stream) TryWrite(b []byte) bool { return s.qs.TryWrite(b) }

// WriteFrame sends one message.
func (s *Stream) WriteFrame(kind protocol.Kind, m interface{ Append([]byte) []byte }) error {
	return s.Write(wire.AppendFrame(nil, kind, m))
}

// Next reads the next frame; see frame.Reader.
func (s *Stream) Next() (protocol.Kind, []byte, error) {
	k, b, err := s.Reader.Next()
	return k, b, s.conn.streamErr(err)
}

// NextOwned reads the next frame into memory of the caller's own; see frame.Reader.
func (s *Stream) NextOwned() (protocol.Kind, []byte, error) {
	k, b, err := s.Reader.NextOwned()
	return k, b, s.conn.streamErr(err)
}

// NextIn is NextOwned with memory that the caller provides; see frame.Reader.
func (s *Stream) NextIn(buffer func(size int) []byte) (protocol.Kind, []byte, error) {
	k, b, err := s.Reader.NextIn(buffer)
	return k, b, s.conn.streamErr(err)
}

// Expect reads one frame that must be of the given kind. An error frame becomes its *protocol.Error.
func (s *Stream) Expect(kind protocol.Kind) ([]byte, error) {
	k, body, err := s.Next()
	if err != nil {
		return nil, err
	}
	if err := Unexpected(k, body, kind); err != nil {
		return nil, err
	}
	return body, nil
}

// Unexpected returns nil if the frame is of the wanted kind, what the broker says if it is an error
// frame, and CodeUnexpectedFrame otherwise.
func Unexpected(got protocol.Kind, body []byte, want protocol.Kind) error {
	switch got {
	case want:
		return nil
	case protocol.KindError:
		var e wire.Error
		if err := e.Decode(body); err != nil {
			return err
		}
		return e.Err()
	}
	return protocol.Errorf(protocol.CodeUnexpectedFrame, "broker sent %s, expected %s", got, want)
}

// CloseWrite tells the broker that nothing more will be sent. It can fail only if the broker has stopped reading, as it
// does once it has answered, or if the stream was aborted, and a read then gives a better error. It must not be called
// during a Write.
func (s *Stream) CloseWrite() { _ = s.qs.Close() }

// Abort ends both directions at once; blocked calls return.
func (s *Stream) Abort() { s.qs.Abort() }
