package client

import (
	"time"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/client/internal/outbox"
)

// loneBytes is up to which size a lone record is sent by its caller, who holds the lane's lock while it is encoded.
const loneBytes = 2 << 10

// line is a produce stream that was accepted.
type line struct {
	over     func() error // not nil once the session is to end
	cn       *conn.Conn
	st       *conn.Stream
	used     func(bytes int) // tells the cluster what was written
	answered bool            // a batch was; of the reader's goroutine

	// Guarded by lane.mu.
	idle    bool          // the writer has found nothing to write
	writing *outbox.Batch // whose frame QUIC may still read
	moved   time.Time     // when a write ended or an answer came
	unwatch func()        // nil while the broker owes nothing
}

// watch has the broker watched while it owes answers.
func (s *line) watch(owes bool) {
	switch {
	case owes && s.unwatch == nil:
		s.unwatch = s.cn.Watch()
	case !owes && s.unwatch != nil:
		s.unwatch()
		s.unwatch = nil
	}
}

func (l *lane) setLine(s *line) {
	l.mu.Lock()
	l.line = s
	l.mu.Unlock()
}

// endLine takes back setLine.
func (l *lane) endLine(s *line) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.line, l.used = nil, s.moved
	s.watch(false)
}

// sendLone sends a small record that is all the lane has, and spares it the way through the writer's goroutine. It returns the line and what
// it has written there; nil: the record is left to the writer. Called with mu held.
func (l *lane) sendLone() (*line, int) {
	s := l.line
	if s == nil || !s.idle || s.over() != nil || l.box.InFlight() > 0 || l.box.Pending() != 1 || l.box.PendingBytes() > loneBytes {
		return nil, 0
	}
	base, _ := l.box.Next()
	encoded, err := l.encode(l.box.Take(loneBytes, 1), l.id, l.epoch, base)
	if err != nil {
		l.box.Untake()
		return nil, 0
	}
	s.moved = time.Now()
	l.box.Push(encoded, s.moved)
	l.armOverdue()
	if !s.st.TryWrite(encoded) {
		l.poke()
		return nil, 0
	}
	l.box.Unsent()
	s.watch(true)
	return s, len(encoded)
}
