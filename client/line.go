package client

import (
	"time"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/client/internal/outbox"
)

// inlineSendBytes is up to which size a lone record is sent by its caller, who holds the lane's lock while it is encoded.
const inlineSendBytes = 2 << 10

// produceStream is a produce stream that was accepted.
type produceStream struct {
	ctxErr   func() error // not nil once the session is to end
	cn       *conn.Conn
	st       *conn.Stream
	used     func(bytes int) // tells the cluster what was written
	answered bool            // a batch was; of the reader's goroutine

	// Guarded by lane.mu.
	idle         bool          // the writer has found nothing to write
	writing      *outbox.Batch // whose frame QUIC may still read
	lastProgress time.Time     // when a write ended or an answer came
	unwatch      func()        // nil while the broker owes nothing
}

// watch has the broker watched while it owes answers.
func (s *produceStream) watch(owes bool) {
	switch {
	case owes && s.unwatch == nil:
		s.unwatch = s.cn.Watch()
	case !owes && s.unwatch != nil:
		s.unwatch()
		s.unwatch = nil
	}
}

func (l *partitionProducer) setStream(s *produceStream) {
	l.mu.Lock()
	l.stream = s
	l.mu.Unlock()
}

// clearStream takes back setLine.
func (l *partitionProducer) clearStream(s *produceStream) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stream, l.used = nil, s.lastProgress
	s.watch(false)
}

// sendInline sends a small record that is all the lane has, and spares it the way through the writer's goroutine. It returns the line and what
// it has written there; nil: the record is left to the writer. Called with mu held.
func (l *partitionProducer) sendInline() (*produceStream, int) {
	s := l.stream
	if s == nil || !s.idle || s.ctxErr() != nil || l.box.InFlight() > 0 || l.box.Pending() != 1 || l.box.PendingBytes() > inlineSendBytes {
		return nil, 0
	}
	base, _ := l.box.Next()
	encoded, err := l.encode(l.box.Take(inlineSendBytes, 1), l.id, l.epoch, base)
	if err != nil {
		l.box.Untake()
		return nil, 0
	}
	s.lastProgress = time.Now()
	l.box.Push(encoded, s.lastProgress)
	l.armDeliveryTimer()
	if !s.st.TryWrite(encoded) {
		l.wakeWriter()
		return nil, 0
	}
	l.box.Unsent()
	s.watch(true)
	return s, len(encoded)
}
