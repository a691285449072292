package mux

import (
	"context"
	"io"
	"os"

	"github.com/trunkline/trunkline/internal/bufpool"
)

// frameOverhead is what it takes to keep a frame, besides its data.
const frameOverhead = 32

// Read implements [io.Reader].
func (st *Stream) Read(b []byte) (n int, err error) {
	s := st.s
	for {
		var increase int
		s.mu.Lock()
		unread, deadline := st.unread, st.readBy
		switch {
		case st.readErr != nil:
			err = st.readErr
		case st.finReceived && unread == 0:
			err = io.EOF
		case !st.finReceived && s.ctx.Err() != nil:
			err = context.Cause(s.ctx)
		case expired(deadline):
			err = os.ErrDeadlineExceeded
		case unread > 0:
			n = st.take(b)
			increase = st.refill(st.maxWindow / 2)
		}
		s.mu.Unlock()
		if increase > 0 {
			s.out.send(appendHeader(nil, typeWindowUpdate, 0, st.id, uint32(increase)))
		}
		if err != nil || unread > 0 {
			return n, err
		}
		st.wait(st.readable, nil, deadline)
	}
}

// arrived queues data for the reader, and reports false if there is none any more.
func (st *Stream) arrived(b []byte) bool {
	st.s.mu.Lock()
	defer st.s.mu.Unlock()
	st.granted -= len(b)
	if st.readErr != nil || st.finReceived {
		return false
	}
	st.frames = append(st.frames, b)
	st.unread += len(b)
	st.s.unread += len(b) + frameOverhead
	signal(st.readable)
	return true
}

// The methods below are called with Session.mu held.

// take moves data into b. It stops after about one full frame, because the other streams wait for the lock.
func (st *Stream) take(b []byte) (n int) {
	for len(st.frames) > 0 && n < min(len(b), maxFrame) {
		copied := copy(b[n:], st.frames[0][st.taken:])
		n, st.taken = n+copied, st.taken+copied
		if st.taken == len(st.frames[0]) {
			st.dropFrame()
		}
	}
	st.unread -= n
	return n
}

func (st *Stream) dropFrame() {
	s, frame := st.s, st.frames[0]
	if s.unread >= s.limit {
		signal(s.resume)
	}
	s.unread -= len(frame) + frameOverhead
	bufpool.Put(frame)
	st.frames[0] = nil
	st.frames, st.taken = st.frames[1:], 0
}

// refill returns by how much the peer's window is to be increased. That is 0 while the increase is less than least.
func (st *Stream) refill(least int) int {
	increase := st.maxWindow - st.granted - st.unread
	if increase < least || st.finReceived {
		return 0
	}
	st.granted += increase
	return increase
}

func (st *Stream) endReading(err error) {
	if st.readErr != nil {
		return
	}
	st.readErr, st.unread = err, 0
	for len(st.frames) > 0 {
		st.dropFrame()
	}
	signal(st.readable)
}
