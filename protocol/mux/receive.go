package mux

import (
	"encoding/binary"
	"io"
	"math"
	"time"

	"github.com/trunkline/trunkline/internal/bufpool"
	"github.com/trunkline/trunkline/protocol"
)

// pausedAck is how often a session that has stopped reading shows that it is alive.
const pausedAck = 4 * AckDelay

// receive is the goroutine that reads frames. After Session.Close, it discards input until the peer hangs up or the
// socket is closed.
func (s *Session) receive(conn io.Reader) {
	defer close(s.readEnded)
	head := make([]byte, headerSize)
	var err error
	for err == nil {
		err = s.readFrame(conn, head)
	}
	if _, failed := s.socket.state(); failed != nil {
		err = failed
	}
	s.end(lost(err))
	_, _ = io.Copy(io.Discard, s.socket)
}

func (s *Session) readFrame(conn io.Reader, head []byte) error {
	if err := s.awaitCapacity(); err != nil {
		return err
	}
	if _, err := io.ReadFull(conn, head); err != nil {
		return err
	}
	h := parseHeader(head)
	switch {
	case head[0] != 0 || h.typ > typeGoAway:
		return errProtocol
	case h.typ == typeGoAway:
		return io.EOF
	case h.typ == typePing:
		s.receivePing(h)
		return nil
	case h.typ == typeData && h.id == sessionStream:
		return s.readClose(conn, h.length)
	case h.flags&flagSYN != 0:
		if err := s.admit(h.id); err != nil {
			return err
		}
	}
	if err := s.readData(conn, h); err != nil {
		return err
	}
	return s.received(h)
}

// readClose ends the session with the code and reason that the peer has sent. It always returns an error.
func (s *Session) readClose(conn io.Reader, size uint32) error {
	if size < 2 || size > 2+maxReason {
		return errProtocol
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(conn, b); err != nil {
		return err
	}
	s.end(&CloseError{Code: protocol.Code(binary.BigEndian.Uint16(b)), Reason: string(b[2:]), Remote: true})
	return io.EOF
}

// admit registers a stream that the peer opens, or resets it if it was not granted.
func (s *Session) admit(id uint32) error {
	s.mu.Lock()
	if !s.server || id%2 == 0 || s.streams[id] != nil {
		s.mu.Unlock()
		return errProtocol
	}
	if s.credit == 0 {
		s.mu.Unlock()
		s.out.send(appendHeader(nil, typeWindowUpdate, flagRST, id, uint32(protocol.CodeOverloaded)))
		return nil
	}
	if s.cfg.MaxStreams > 0 {
		s.credit--
	}
	s.backlog = append(s.backlog, s.newStream(id))
	grant := s.grant()
	s.mu.Unlock()
	signal(s.changed)
	if grant != nil {
		s.out.send(grant)
	}
	return nil
}

// readData passes the data of a frame to its stream. It takes a long frame in pieces, so that the limit of unread data
// also holds within one.
func (s *Session) readData(conn io.Reader, h header) error {
	left := h.dataSize()
	if left == 0 {
		return nil
	}
	s.mu.Lock()
	st := s.streams[h.id]
	exceedsWindow := st != nil && left > int64(st.granted)
	s.mu.Unlock()
	if exceedsWindow {
		return errProtocol
	}
	for {
		piece := bufpool.Get(int(min(left, maxFrame)))
		if _, err := io.ReadFull(conn, piece); err != nil {
			return err
		}
		left -= int64(len(piece))
		if st == nil || !st.arrived(piece) {
			bufpool.Put(piece)
		}
		if left == 0 {
			return nil
		}
		if err := s.awaitCapacity(); err != nil {
			return err
		}
	}
}

// received applies the flags and the window update of a frame.
func (s *Session) received(h header) error {
	if h.typ == typeData && h.flags == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.id == sessionStream && !s.server && s.cfg.MaxStreams > 0 && h.length > 0 {
		s.credit = int(min(int64(s.credit)+int64(h.length), math.MaxInt32))
		signal(s.changed)
	}
	st := s.streams[h.id]
	if st == nil {
		return nil
	}
	if h.flags&flagACK != 0 {
		st.acknowledged()
	}
	if h.flags&flagFIN != 0 {
		st.finReceived = true
		signal(st.readable)
	}
	switch {
	case h.flags&flagRST != 0:
		st.resetByPeer(h)
	case h.typ == typeWindowUpdate:
		st.window += int64(h.length)
		if st.window > math.MaxUint32 {
			return errProtocol
		}
		signal(st.writable)
	}
	st.forgetIfDone()
	return nil
}

// awaitCapacity waits until the session may take another frame.
func (s *Session) awaitCapacity() error {
	var tick <-chan time.Time
	for s.ctx.Err() == nil {
		s.mu.Lock()
		if s.unread >= s.limit && s.grow != nil {
			s.limit += s.grow()
		}
		full := s.unread >= s.limit || len(s.backlog) >= acceptBacklog
		s.mu.Unlock()
		if !full && s.socket.unsent.Load() < maxUnsent {
			return nil
		}
		if tick == nil {
			tick = time.Tick(pausedAck)
		}
		select {
		case <-s.resume:
		case <-s.ctx.Done():
		case <-tick:
			if _, err := s.socket.state(); err != nil {
				return err
			}
			s.socket.reads.Add(1) // the silence is not the peer's fault
			s.acknowledge()       // also finds out whether the peer has gone
		}
	}
	return ErrLost
}
