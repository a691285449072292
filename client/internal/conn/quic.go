package conn

import (
	"context"

	"github.com/quic-go/quic-go"

	"github.com/trunkline/trunkline/protocol"
)

// quicLink is a QUIC connection with a socket of its own.
type quicLink struct {
	*quic.Conn
	sock *socket
	tr   *quic.Transport
}

func (l *quicLink) open(ctx context.Context) (linkStream, error) {
	s, err := l.OpenStreamSync(ctx)
	if err != nil {
		return nil, err
	}
	return quicStream{s}, nil
}

// stats takes a new round-trip time for an acknowledgement, because quic-go counts none and no two times are equal.
func (l *quicLink) stats() pathStats {
	s := l.ConnectionStats()
	return pathStats{Acks: uint64(s.LatestRTT), PacketsSent: s.PacketsSent, MinRTT: s.MinRTT, SmoothedRTT: s.SmoothedRTT, MeanDeviation: s.MeanDeviation}
}

func (l *quicLink) close(code protocol.Code, reason string) {
	_ = l.CloseWithError(quic.ApplicationErrorCode(code), reason)
}

func (l *quicLink) release() {
	if l.tr != nil {
		_ = l.tr.Close()
	}
	_ = l.sock.Close()
}

type quicStream struct{ *quic.Stream }

// TryWrite implements linkStream.
func (s quicStream) TryWrite(b []byte) bool { return s.TryWriteAll(b) == nil }

// Prefer implements linkStream.
func (s quicStream) Prefer() { s.SetPriority(0, false) }

// Abort implements linkStream.
func (s quicStream) Abort() {
	s.CancelRead(0)
	s.CancelWrite(0)
}
