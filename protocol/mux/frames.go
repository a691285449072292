package mux

import (
	"encoding/binary"
	"io"
	"math"
	"net"
	"sync"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// The frame header of yamux, which go-yamux does not export.
const (
	headerSize = 12

	typeData         = 0
	typeWindowUpdate = 1
	typeGoAway       = 3

	flagSYN = 1
	flagACK = 2
	flagFIN = 4
	flagRST = 8
)

// sessionStream carries the grants and the reason of a close. Only a server could open it, and none does, so other
// implementations discard its frames. Stream 0 would not do: js-libp2p ends the session over anything there but pings
// and go-aways.
const sessionStream = 2

const (
	// recordSize is the most that one TLS record holds. Smaller frames are joined before they are encrypted.
	recordSize = 16 << 10
	// frameOverhead is what yamux needs to keep a frame, besides its data.
	frameOverhead = 32
	// pausedAck is how often a session that has stopped reading shows that it is alive.
	pausedAck = 4 * AckDelay
)

type header struct {
	typ        byte
	flags      uint16
	id, length uint32
}

func parseHeader(b []byte) header {
	return header{typ: b[1], flags: binary.BigEndian.Uint16(b[2:]), id: binary.BigEndian.Uint32(b[4:]), length: binary.BigEndian.Uint32(b[8:])}
}

func appendHeader(b []byte, typ byte, flags uint16, id, length uint32) []byte {
	b = binary.BigEndian.AppendUint16(append(b, 0, typ), flags)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, id), length)
}

// dataSize returns how many bytes follow the header.
func (h header) dataSize() int64 {
	if h.typ != typeData {
		return 0
	}
	return int64(h.length)
}

// framedConn is the connection that yamux reads and writes. It relies on two properties of go-yamux, which the tests
// cover: each Write is one whole frame, and without a read buffer, a header is read only after the previous frame has
// been processed.
type framedConn struct {
	net.Conn
	s *Session

	// These belong to the reader.
	head      [headerSize]byte
	headLeft  []byte // the part of head that yamux has not read
	current   header // the frame that yamux is processing
	dataLeft  int64
	readErr   error
	readEnded chan struct{} // closed when readErr is set

	mu   sync.Mutex // serialises writes
	held []byte     // small frames that wait for the next flush
}

// Write takes one frame, and sends it unless more data is known to follow at once. It neither blocks nor fails.
func (c *framedConn) Write(frame []byte) (int, error) {
	h := parseHeader(frame)
	c.mu.Lock()
	defer c.mu.Unlock()
	more := c.s.queued.Add(-h.dataSize()) > 0 && c.s.socket.unsent.Load() < maxQuantum
	if len(c.held)+len(frame) > recordSize {
		c.encrypt()
	}
	switch opens := h.typ == typeWindowUpdate && h.flags == flagSYN; {
	case len(frame) > recordSize || !more && !opens && len(c.held) == 0:
		_, _ = c.Conn.Write(frame) // the socket only collects it
	case opens:
		c.held = append(c.held, frame...)
		if len(c.held) < acceptBacklog/4*headerSize {
			return len(frame), nil
		}
	default:
		c.held = append(c.held, frame...)
	}
	if !more {
		c.flush()
	}
	return len(frame), nil
}

// send sends frames that yamux does not know about, if any, and everything that was held back.
func (c *framedConn) send(frames []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held = append(c.held, frames...)
	c.flush()
}

// encrypt passes the held frames to TLS. It is called with mu held.
func (c *framedConn) encrypt() {
	if len(c.held) > 0 {
		_, _ = c.Conn.Write(c.held) // the socket only collects it
		c.held = c.held[:0]
	}
}

// flush is called with mu held.
func (c *framedConn) flush() {
	c.encrypt()
	if cap(c.held) > recordSize/4 {
		c.held = nil
	}
	c.s.socket.flush()
	signal(c.s.room)
}

// Read passes on the frames that are meant for yamux.
func (c *framedConn) Read(b []byte) (n int, err error) {
	switch {
	case c.readErr != nil:
		return 0, c.readErr
	case len(c.headLeft) == 0 && c.dataLeft > 0:
		n, err = c.Conn.Read(b[:min(int64(len(b)), c.dataLeft)])
		c.dataLeft -= int64(n)
	case len(c.headLeft) == 0:
		if err = c.next(); err != nil {
			break
		}
		fallthrough
	default:
		n = copy(b, c.headLeft)
		c.headLeft = c.headLeft[n:]
	}
	if err != nil {
		c.stopReading(err)
	}
	return n, err
}

// stopReading ends the session. After Session.Close, it discards input until the peer hangs up or the socket is closed.
func (c *framedConn) stopReading(err error) {
	if _, failed := c.s.socket.state(); failed != nil {
		err = failed
	}
	c.s.end(lost(err))
	_, _ = io.Copy(io.Discard, c.s.socket)
	c.readErr = err
	close(c.readEnded)
}

// next publishes the frame that yamux has finished, and reads the header of the next one for it.
func (c *framedConn) next() error {
	if err := c.s.received(c.current); err != nil {
		return err
	}
	for {
		if err := c.s.awaitCapacity(); err != nil {
			return err
		}
		if _, err := io.ReadFull(c.Conn, c.head[:]); err != nil {
			return err
		}
		h := parseHeader(c.head[:])
		switch stream := h.typ == typeData || h.typ == typeWindowUpdate; {
		case c.head[0] != 0 || h.typ > typeGoAway:
			return errProtocol
		case h.typ == typeGoAway:
			return io.EOF
		case h.typ == typeData && h.id == sessionStream:
			return c.readClose(h.length)
		case stream && h.flags&flagSYN != 0:
			admitted, err := c.s.admit(h.id)
			if err == nil && !admitted {
				if _, err = io.CopyN(io.Discard, c.Conn, h.dataSize()); err == nil {
					continue
				}
			}
			if err != nil {
				return err
			}
		}
		c.current, c.headLeft, c.dataLeft = h, c.head[:], h.dataSize()
		return nil
	}
}

// readClose ends the session with the code and reason that the peer has sent. It always returns an error.
func (c *framedConn) readClose(size uint32) error {
	if size < 2 || size > 2+maxReason {
		return errProtocol
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(c.Conn, b); err != nil {
		return err
	}
	c.s.end(&CloseError{Code: protocol.Code(binary.BigEndian.Uint16(b)), Reason: string(b[2:]), Remote: true})
	return io.EOF
}

// Close is called by yamux when it gives the session up.
func (c *framedConn) Close() error {
	c.s.end(ErrLost)
	return nil
}

// SetWriteDeadline does nothing, because Write does not block.
func (c *framedConn) SetWriteDeadline(time.Time) error { return nil }

// admit registers a stream that the peer opens, or resets it if it was not granted.
func (s *Session) admit(id uint32) (bool, error) {
	s.mu.Lock()
	if !s.server || id%2 == 0 || s.streams[id] != nil {
		s.mu.Unlock()
		return false, errProtocol
	}
	if s.credit == 0 {
		s.mu.Unlock()
		s.conn.send(appendHeader(nil, typeWindowUpdate, flagRST, id, uint32(protocol.CodeOverloaded)))
		return false, nil
	}
	if s.cfg.MaxStreams > 0 {
		s.credit--
	}
	s.muxCfg.InitialStreamWindowSize = uint32(s.window) // on a server, yamux reads it only in this goroutine
	s.backlog = append(s.backlog, s.newStream(id))
	grant := s.grant()
	s.mu.Unlock()
	signal(s.changed)
	if grant != nil {
		s.conn.send(grant)
	}
	return true, nil
}

// received updates the state of a stream after yamux has processed a frame.
func (s *Session) received(h header) error {
	if h.typ != typeData && h.typ != typeWindowUpdate {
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
	if h.typ == typeData && h.length > 0 {
		st.arrived(int(h.length))
	}
	if h.flags&flagFIN != 0 {
		st.finReceived = true
		signal(st.readable)
	}
	switch {
	case h.flags&flagRST != 0:
		st.resetByPeer(h)
	case h.typ == typeWindowUpdate:
		if st.window += int64(h.length); st.window > math.MaxUint32 {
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
