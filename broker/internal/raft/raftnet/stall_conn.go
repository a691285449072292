package raftnet

import (
	"net"
	"sync"
	"syscall"
	"time"
)

// stallConn lies between TCP and TLS and gives a connection up once nothing moves on it. How long a message takes is no
// sign of trouble: one of many megabytes takes minutes over a slow link, and would be sent again, and again in vain, if it
// had a deadline. Until its limits are set it does nothing, and deadlines are the caller's.
//
// TLS has one reader and one writer at a time, so each direction has its own fields. Only uncork writes from outside TLS.
type stallConn struct {
	net.Conn
	raw syscall.RawConn // nil if the kernel cannot be asked

	busy func() bool // whether the other end is seen to live though it says nothing here; nil: it is not

	readLimit, writeLimit time.Duration // 0: none
	readMark, writeMark   uint64        // what the peer's kernel had acknowledged at the last look

	writing sync.Mutex // guards corked and writeMark; the reader of TLS writes too, for example to answer a key update
	corked  []byte     // what waits for uncork; nil while writes go straight to the socket
}

func newStallConn(c net.Conn) *stallConn {
	s := &stallConn{Conn: c}
	if t, ok := c.(*net.TCPConn); ok {
		s.raw, _ = t.SyscallConn() // fails only if c is closed
	}
	return s
}

// limit sets how long nothing may move while a read or a write waits. It replaces the deadlines, and comes before the
// connection has several users.
func (s *stallConn) limit(read, write time.Duration) error {
	s.readLimit, s.writeLimit = read, write
	return s.SetDeadline(time.Time{})
}

// Read implements net.Conn. While the peer takes what is sent to it, it is not silent: what it would answer may be behind that.
func (s *stallConn) Read(b []byte) (int, error) {
	for still := 0; s.readLimit > 0; {
		if err := s.SetReadDeadline(time.Now().Add(s.readLimit / 2)); err != nil {
			return 0, err
		}
		n, err := s.Conn.Read(b)
		if n > 0 || !isTimeout(err) {
			return n, err
		}
		if s.moved(&s.readMark) || s.busy != nil && s.busy() {
			still = 0
		} else if still++; still == 2 {
			return 0, err
		}
	}
	return s.Conn.Read(b)
}

// cork collects all writes in buf until uncork.
func (s *stallConn) cork(buf []byte) {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.corked = buf[:0]
}

// uncork sends what was collected.
func (s *stallConn) uncork() error {
	s.writing.Lock()
	defer s.writing.Unlock()
	_, err := s.write(s.corked)
	s.corked = nil
	return err
}

// Write implements net.Conn.
func (s *stallConn) Write(b []byte) (int, error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	if s.corked == nil {
		return s.write(b)
	}
	s.corked = append(s.corked, b...)
	return len(b), nil
}

func (s *stallConn) write(b []byte) (n int, err error) {
	for still := 0; s.writeLimit > 0; {
		if err := s.SetWriteDeadline(time.Now().Add(s.writeLimit / 2)); err != nil {
			return n, err
		}
		k, err := s.Conn.Write(b[n:])
		n += k
		if !isTimeout(err) {
			return n, err
		}
		if k > 0 || s.moved(&s.writeMark) {
			still = 0
		} else if still++; still == 2 {
			return n, err
		}
	}
	return s.Conn.Write(b)
}

// moved reports whether the peer's kernel took some of what waits since the last look. The kernel lets a writer go on only
// after a good part of its buffer, which may have megabytes, is free: that alone can take longer than the limit.
func (s *stallConn) moved(mark *uint64) bool {
	if s.raw == nil {
		return false
	}
	acked, waits := sendState(s.raw)
	grew := acked > *mark
	*mark = acked
	return grew && waits
}
