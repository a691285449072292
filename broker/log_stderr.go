package broker

import (
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"
)

// Stderr is standard error for a log: if its reader hangs, as a pager that was paused or a log driver in trouble, lines are dropped
// instead of the whole broker waiting for it. It says how many, once the reader goes on.
var Stderr io.Writer = newPatient(os.Stderr)

// logPatience is how long a writer of a log waits for the reader: less than it takes others to miss this broker.
const logPatience = 100 * time.Millisecond

// patient is a writer that gives up on a slow one. Unless out hangs, a line is written when Write returns: the last ones before the
// process ends are there.
type patient struct {
	out  io.Writer
	free chan struct{} // holds something while a write is under way

	mu   sync.Mutex
	lost int // lines since the last write; guarded by mu
}

func newPatient(out io.Writer) *patient { return &patient{out: out, free: make(chan struct{}, 1)} }

// Write never fails: nobody could be told.
func (p *patient) Write(line []byte) (int, error) {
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
		text = append(fmt.Appendf(nil, "trunkline: %d log lines were dropped, nobody read them\n", p.lost), text...)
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
	case <-time.After(logPatience):
	}
	return len(line), nil
}
