package mux

import (
	"context"
	"errors"
	"net"
	"time"
)

var errStalled = errors.New("the peer does not acknowledge data")

// discardOnClose makes the kernel drop the undelivered data of a connection when it is closed, or its process ends.
// Otherwise the kernel retransmits for minutes, and a request could arrive long after its sender has given up.
func discardOnClose(conn net.Conn) {
	if c, ok := conn.(interface{ SetLinger(int) error }); ok {
		_ = c.SetLinger(0) // fails only if the connection is closed
	}
}

// AbortIfStalled waits like [Session.Sync], and ends the session if the peer stays silent while data is undelivered.
// TCP retransmits even the data of a stream that was reset, so a client has no other way to take it back.
func (s *Session) AbortIfStalled(silence time.Duration) {
	s.Sync(context.Background(), silence)
	// The kernel of a peer that is only busy still acknowledges, so the latest frames get half of the silence for that.
	const checks = 5
	for range checks {
		select {
		case <-s.ctx.Done():
			return
		case <-time.After(silence / (2 * checks)):
		}
		if s.Unanswered() < silence || kernelDelivered(s.socket.raw) {
			return
		}
	}
	s.end(lost(errStalled))
}
