package mux

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// A writer that has waited for the socket for longer than slowRound sends only shortTurn bytes. With a whole quantum for
// each of many streams, a round on a slow link would outlast the timeouts of their readers and writers.
const (
	slowRound = 250 * time.Millisecond
	shortTurn = 1 << 10
)

// Stream is a bidirectional stream. Unlike a QUIC stream, it is reset in both directions at once.
type Stream struct {
	s      *Session
	id     uint32
	ctx    context.Context
	cancel context.CancelFunc

	readable, writable chan struct{} // signal a change to the reader and the writer
	writing            sync.Mutex    // held during a write, so that writes are not interleaved

	endSent bool // a FIN or an RST was sent; guarded by sender.mu

	// The following fields are guarded by Session.mu.
	frames            [][]byte // received and not yet read, apart from the first taken bytes
	taken, unread     int
	granted           int   // bytes that the peer may still send
	maxWindow         int   // bounds granted plus unread
	window            int64 // bytes that may be sent
	readErr, writeErr error
	readBy, writeBy   time.Time
	finReceived       bool
	stopped           *ResetError // to be sent after Close
	preferred         bool
	unacked           bool // counted in Session.unacked
	released          bool
}

// newStream is called with mu held.
func (s *Session) newStream(id uint32) *Stream {
	st := &Stream{
		s: s, id: id, window: InitialWindow, granted: InitialWindow, maxWindow: s.window,
		readable: make(chan struct{}, 1), writable: make(chan struct{}, 1),
	}
	st.ctx, st.cancel = context.WithCancel(s.ctx)
	s.streams[id] = st
	return st
}

// Write implements [io.Writer]. It waits while the peer does not read the stream, or the socket is full.
func (st *Stream) Write(b []byte) (n int, err error) {
	st.writing.Lock()
	defer st.writing.Unlock()
	for n < len(b) && err == nil {
		var size int
		if size, err = st.reserve(len(b) - n); err == nil {
			size, err = st.put(b[n : n+size])
			n += size
		}
	}
	return n, err
}

// TryWrite writes all of b if that needs no wait, and otherwise nothing.
func (st *Stream) TryWrite(b []byte) bool {
	s := st.s
	if !st.writing.TryLock() {
		return false
	}
	defer st.writing.Unlock()
	s.mu.Lock()
	ok := st.writeErr == nil && int64(len(b)) <= min(st.window, s.socket.quantum.Load()) && st.hasRoom(false)
	if ok {
		st.window -= int64(len(b))
		s.queued.Add(int64(len(b)))
	}
	s.mu.Unlock()
	if !ok {
		return false
	}
	_, err := st.put(b)
	return err == nil
}

// reserve waits until some of size bytes may be sent, and returns how many. Streams that wait for the socket take turns.
func (st *Stream) reserve(size int) (int, error) {
	s := st.s
	var myTurn bool
	var queuedAt time.Time
	defer func() {
		if myTurn {
			<-s.turn
		}
	}()
	for {
		s.mu.Lock()
		window, deadline, err := st.window, st.writeBy, st.writeErr
		switch {
		case err != nil:
		case s.ctx.Err() != nil:
			err = context.Cause(s.ctx)
		case expired(deadline):
			err = os.ErrDeadlineExceeded
		case window > 0 && st.hasRoom(myTurn):
			n := min(int64(size), window, s.socket.quantum.Load())
			if myTurn && time.Since(queuedAt) > slowRound {
				n = min(n, shortTurn)
			}
			if n > maxFrame && n < int64(size) {
				n -= n % (maxFrame - headerSize) // avoids a tiny last frame
			}
			st.window -= n
			s.queued.Add(n)
			s.mu.Unlock()
			return int(n), nil
		}
		s.mu.Unlock()
		switch {
		case err != nil:
			return 0, err
		case window == 0:
			st.wait(st.writable, nil, deadline)
		case myTurn:
			st.wait(st.writable, s.room, deadline)
		default:
			queuedAt = time.Now()
			myTurn = st.awaitTurn(deadline)
		}
	}
}

// hasRoom reports whether the socket can take more data of this stream. It is called with Session.mu held.
func (st *Stream) hasRoom(myTurn bool) bool {
	s := st.s
	waiting := s.queued.Load() + s.socket.unsent.Load()
	if st.preferred {
		return waiting < maxUnsent/2
	}
	return waiting < s.socket.quantum.Load() && (myTurn || len(s.turn) == 0)
}

// put sends reserved data.
func (st *Stream) put(b []byte) (n int, err error) {
	for frame := range slices.Chunk(b, maxFrame-headerSize) {
		if st.s.out.data(st, frame) {
			n += len(frame)
		}
	}
	if n == len(b) {
		return n, nil
	}
	st.s.mu.Lock()
	defer st.s.mu.Unlock()
	return n, st.writeErr
}

// wait returns after a signal, at the deadline, or at the end of the session.
func (st *Stream) wait(changed, room <-chan struct{}, deadline time.Time) {
	select {
	case <-changed:
	case <-room:
	case <-at(deadline):
	case <-st.s.ctx.Done():
	}
}

// awaitTurn is like wait, and reports whether the stream now holds Session.turn.
func (st *Stream) awaitTurn(deadline time.Time) bool {
	select {
	case st.s.turn <- struct{}{}:
		return true
	case <-st.writable:
	case <-at(deadline):
	case <-st.s.ctx.Done():
	}
	return false
}

func at(deadline time.Time) <-chan time.Time {
	if deadline.IsZero() {
		return nil
	}
	return time.After(time.Until(deadline))
}

func expired(deadline time.Time) bool { return !deadline.IsZero() && time.Until(deadline) <= 0 }

// Close sends what was written and then the end of the stream. Reading goes on.
func (st *Stream) Close() error {
	st.s.mu.Lock()
	open, stopped := st.writeErr == nil, st.stopped
	st.endWriting(errWriteClosed)
	st.s.mu.Unlock()
	if !open {
		return nil
	}
	if err := context.Cause(st.s.ctx); err != nil { // The socket may still be open, and the peer must not take this for a clean end.
		return err
	}
	st.s.out.end(st, flagFIN, 0)
	if stopped != nil {
		st.Reset(stopped.Code)
	}
	st.s.mu.Lock()
	defer st.s.mu.Unlock()
	st.forgetIfDone()
	return nil
}

// StopReading ends reading. The peer learns of it when writing is over too, because yamux has only one kind of reset.
func (st *Stream) StopReading(code protocol.Code) {
	st.s.mu.Lock()
	written := st.writeErr != nil
	if st.stopped == nil {
		st.stopped = &ResetError{code}
	}
	st.endReading(st.stopped)
	st.s.mu.Unlock()
	if written {
		st.Reset(code)
	}
}

// Reset ends both directions. Unless Close came first, what was written may be lost.
func (st *Stream) Reset(code protocol.Code) {
	err := &ResetError{code}
	st.s.mu.Lock()
	st.endWriting(err)
	st.endReading(err)
	// After the end of the session, a FIN would make the peer take a truncated stream for complete.
	open := st.s.streams[st.id] == st && st.s.ctx.Err() == nil
	closed := errors.Is(st.writeErr, errWriteClosed)
	st.forget()
	st.s.mu.Unlock()
	if open && closed { // A concurrent Close may not have sent its frame yet.
		st.s.out.end(st, flagFIN, 0)
	}
	if open {
		st.s.out.end(st, flagRST, uint32(code))
	}
}

// Release resets what is left of the stream, and lets the client open another one. It is idempotent.
func (st *Stream) Release() {
	st.Reset(protocol.CodeClosing)
	s := st.s
	s.mu.Lock()
	if s.server && !st.released {
		st.released = true
		s.released++
	}
	grant := s.grant()
	s.mu.Unlock()
	if grant != nil {
		s.out.send(grant)
	}
}

// Prefer lets this stream's data pass that of other streams which waits for the socket.
func (st *Stream) Prefer() {
	st.s.mu.Lock()
	defer st.s.mu.Unlock()
	st.preferred = true
}

// SetReadDeadline sets the deadline of blocked and future reads. It never fails.
func (st *Stream) SetReadDeadline(t time.Time) error {
	return st.setDeadline(&st.readBy, t, st.readable)
}

// SetWriteDeadline sets the deadline of blocked and future writes. It never fails.
func (st *Stream) SetWriteDeadline(t time.Time) error {
	return st.setDeadline(&st.writeBy, t, st.writable)
}

func (st *Stream) setDeadline(deadline *time.Time, t time.Time, changed chan<- struct{}) error {
	st.s.mu.Lock()
	defer st.s.mu.Unlock()
	*deadline = t
	signal(changed)
	return nil
}

// Context is done when writing is over: after Close, after a reset by either side, or at the end of the session.
func (st *Stream) Context() context.Context { return st.ctx }

// The methods below are called with Session.mu held.

func (st *Stream) acknowledged() {
	if st.unacked {
		st.unacked = false
		st.s.unacked--
		signal(st.s.changed)
	}
}

// resetByPeer keeps the data of a stream that the peer has closed first.
func (st *Stream) resetByPeer(h header) {
	err := new(ResetError)
	if h.typ == typeWindowUpdate {
		err.Code = protocol.Code(h.length)
	}
	st.endWriting(err)
	if !st.finReceived {
		st.endReading(err)
	}
	st.forget()
}

func (st *Stream) endWriting(err error) {
	if st.writeErr == nil {
		st.writeErr = err
		st.cancel()
		signal(st.writable)
	}
}

func (st *Stream) forgetIfDone() {
	if st.finReceived && st.writeErr != nil {
		st.forget()
	}
}

func (st *Stream) forget() {
	st.acknowledged()
	if st.s.streams[st.id] == st {
		delete(st.s.streams, st.id)
	}
}
