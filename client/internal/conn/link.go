package conn

import (
	"context"
	"io"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// link is a transport connection whose handshake is complete.
type link interface {
	// open opens a stream. It waits while the broker's stream limit is reached.
	open(ctx context.Context) (linkStream, error)
	// Context is done when the connection has ended, and its cause says why.
	Context() context.Context
	stats() pathStats
	// close ends the connection and tells the broker why.
	close(code protocol.Code, reason string)
	// release frees the socket of a closed connection, and waits for its goroutines.
	release()
}

// linkStream is a stream of a link.
type linkStream interface {
	io.Reader
	io.Writer
	// TryWrite writes all of b if that needs no wait, and otherwise nothing.
	TryWrite(b []byte) bool
	// Close ends the sending direction.
	Close() error
	// Abort ends both directions.
	Abort()
	// Prefer sends this stream's data before that of other streams.
	Prefer()
	SetWriteDeadline(t time.Time) error
	// Context is done when nothing more can be written.
	Context() context.Context
}

// pathStats is what a transport knows about the path to the broker.
type pathStats struct {
	Acks        uint64 // changes whenever the broker's process acknowledges data
	PacketsSent uint64 // including retransmissions; 0 if the kernel retransmits
	Overdue     bool   // an acknowledgement should have arrived; false if PacketsSent shows that

	MinRTT, SmoothedRTT, MeanDeviation time.Duration
}
