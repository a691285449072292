package broker

import (
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"
)

// Stderr writes to standard error, but waits only briefly for the reader. If the reader hangs, as a paused pager or a
// stuck log driver may, lines are dropped so that the broker keeps running. Their number is reported when the reader
// resumes.
var Stderr io.Writer = newTimeoutWriter(os.Stderr)

// logWriteTimeout is how long a log write waits for the reader. It is shorter than the failure detector's timeout.
const logWriteTimeout = 100 * time.Millisecond

// timeoutWriter drops lines while the underlying writer is blocked. Otherwise a line has been written when Write
// returns, so that the last lines before an exit are not lost.
type timeoutWriter struct {
	out  io.Writer
	free chan struct{} // holds something while a write is under way

	mu   sync.Mutex
	lost int // lines since the last write; guarded by mu
}

func newTimeoutWriter(out io.Writer) *timeoutWriter {
	return &timeoutWriter{out: out, free: make(chan struct{}, 1)}
}

// Write never fails: nobody could be told.
func (p *timeoutWriter) Write(line []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case p.free <- struct{}{}:
	default:
		p.lost++
		return len(line), nil
	}
	text := slices.Clone(line) // it may be written after Write returned
	if p.lost > 0 {
		text = append(fmt.Appendf(nil, "trunkline: %d log lines were dropped because standard error was blocked\n", p.lost), text...)
		p.lost = 0
	}
	done := make(chan struct{})
	go func() {
		_, _ = p.out.Write(text)
		<-p.free
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(logWriteTimeout):
	}
	return len(line), nil
}
