package kafka

import (
	"errors"
	"os"
	"time"
)

// watchAfter is how long a Produce may block the reader before another goroutine looks out for a hang-up.
const watchAfter = 100 * time.Millisecond

// watchHangUp calls gone if the client hangs up while the reader is blocked. It reads ahead as far as the connection's
// buffer reaches. The reader must call stop before it reads again.
func (c *conn) watchHangUp(gone func()) (stop func()) {
	reading, done := make(chan struct{}), make(chan struct{})
	timer := time.AfterFunc(watchAfter, func() {
		defer close(done)
		_ = c.socket.SetReadDeadline(time.Time{})
		close(reading)
		if _, err := c.in.Peek(c.in.Size()); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			gone()
		}
	})
	return func() {
		if !timer.Stop() {
			<-reading
			_ = c.socket.SetReadDeadline(time.Unix(1, 0))
			<-done
		}
	}
}
