package mux

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// readAhead is how much one system call reads while bulk data arrives, that is, after a read of bulkRead bytes.
	readAhead = 256 << 10
	bulkRead  = 16 << 10
	// The quantum is how much stream data may wait for the socket, and again in the kernel, ahead of a heartbeat. It
	// doubles while the socket keeps up, and falls to the minimum when a write takes longer than slowWrite.
	minQuantum = 16 << 10
	maxQuantum = 256 << 10
	slowWrite  = 50 * time.Millisecond
	// lastWords is how long a socket is still read after a write has failed, because the peer may have sent a reason.
	lastWords = 100 * time.Millisecond
)

var (
	readBuffers  = sync.Pool{New: func() any { return new([readAhead]byte) }}
	writeBuffers = sync.Pool{New: func() any { return new([]byte) }}
)

// Socket is a TCP connection that saves system calls. It belongs under TLS, which reads and writes one record at a
// time. Writes pass straight through until a Session takes the connection over; then they are collected until the
// Session flushes them.
type Socket struct {
	net.Conn
	// OnHandshakeRead, if set, is called after each read that brought data before a Session took over.
	OnHandshakeRead func()

	raw syscall.RawConn // nil unless Conn is a socket of the kernel

	// These belong to the reader.
	in     *[readAhead]byte
	unread []byte // the rest of in
	bulk   bool

	reads   atomic.Uint64
	unsent  atomic.Int64 // bytes in out and in the hands of drain
	quantum atomic.Int64

	mu       sync.Mutex // guards the following
	session  *Session   // nil during the handshake
	out      *[]byte
	draining chan struct{} // not nil while drain runs, and closed when it ends
	err      error         // of writing
	sentAt   time.Time     // of the first flush since the last read; zero if there was none
	ackDue   bool          // the timer of the session runs, because nothing was flushed since the last read
}

// NewSocket wraps a connection.
func NewSocket(c net.Conn) *Socket {
	s := &Socket{Conn: c}
	if tcp, ok := c.(syscall.Conn); ok {
		s.raw, _ = tcp.SyscallConn() // fails only for a nil connection
	}
	s.setQuantum(minQuantum)
	return s
}

// Reads counts the reads that brought data.
func (s *Socket) Reads() uint64 { return s.reads.Load() }

// PeerClosed reports, without waiting, whether the kernel knows that the peer has closed the connection and holds no
// more of its data.
func (s *Socket) PeerClosed() bool { return atEOF(s.raw) }

// Read implements [net.Conn].
func (s *Socket) Read(b []byte) (int, error) {
	if len(s.unread) == 0 {
		if !s.bulk {
			return s.read(b)
		}
		s.in = readBuffers.Get().(*[readAhead]byte)
		n, err := s.read(s.in[:])
		if n == 0 {
			return 0, err
		}
		s.unread = s.in[:n]
	}
	n := copy(b, s.unread)
	if s.unread = s.unread[n:]; len(s.unread) == 0 {
		readBuffers.Put(s.in)
		s.in, s.unread = nil, nil
	}
	return n, nil
}

func (s *Socket) read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if n == 0 {
		return 0, err
	}
	s.reads.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sentAt = time.Time{}
	if s.session == nil {
		if s.OnHandshakeRead != nil {
			s.OnHandshakeRead()
		}
		return n, err
	}
	s.bulk = n >= bulkRead
	if s.session.ack != nil && !s.ackDue {
		s.ackDue = true
		s.session.ack.Reset(AckDelay)
	}
	return n, err
}

// Write implements [net.Conn].
func (s *Socket) Write(b []byte) (int, error) {
	s.mu.Lock()
	if s.session == nil {
		s.mu.Unlock()
		return s.Conn.Write(b)
	}
	defer s.mu.Unlock()
	if s.err != nil {
		return len(b), nil // the reader reports the failure
	}
	if s.out == nil {
		s.out = writeBuffers.Get().(*[]byte)
	}
	*s.out = append(*s.out, b...)
	s.unsent.Add(int64(len(b)))
	return len(b), nil
}

// flush sends what was written. It never waits: drain gets whatever the kernel does not take at once.
func (s *Socket) flush() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.out == nil {
		return
	}
	if s.sentAt.IsZero() {
		s.sentAt = time.Now()
	}
	if s.ackDue {
		s.ackDue = false
		s.session.ack.Stop()
	}
	if s.draining != nil {
		return
	}
	out := s.out
	s.out = nil
	n := tryWrite(s.raw, *out)
	s.unsent.Add(-int64(n))
	if n == len(*out) {
		s.adapt(n, 0)
		recycle(out)
		return
	}
	s.draining = make(chan struct{})
	go s.drain(out, n)
}

// drain writes out from an offset, and then everything that was written meanwhile.
func (s *Socket) drain(out *[]byte, from int) {
	for ; out != nil; from = 0 {
		began, size := time.Now(), len(*out)
		err := s.writeAll((*out)[from:])
		recycle(out)
		s.adapt(size, time.Since(began))
		s.unsent.Add(int64(from - size))
		s.mu.Lock()
		if out, s.out = s.out, nil; err != nil {
			out, s.err = nil, err
			_ = s.SetReadDeadline(time.Now().Add(lastWords)) // fails only if reading fails too
		}
		if out == nil {
			close(s.draining)
			s.draining = nil
		}
		s.mu.Unlock()
		signal(s.session.room)
	}
}

// writeAll gives up on a peer that takes nothing for the write timeout, but not on a slow one.
func (s *Socket) writeAll(b []byte) error {
	defer func() { _ = s.SetWriteDeadline(time.Time{}) }()
	for {
		_ = s.SetWriteDeadline(time.Now().Add(s.session.cfg.Timeout)) // fails only if writing fails too
		n, err := s.Conn.Write(b)
		if n == 0 || s.raw == nil || !errors.Is(err, os.ErrDeadlineExceeded) { // TLS is unusable after a timeout
			return err
		}
		b = b[n:]
	}
}

// adapt sets the quantum after a write.
func (s *Socket) adapt(size int, took time.Duration) {
	switch q := s.quantum.Load(); {
	case took > slowWrite:
		s.setQuantum(minQuantum)
	case int64(size) >= q && q < maxQuantum:
		s.setQuantum(2 * q)
	}
}

func (s *Socket) setQuantum(bytes int64) {
	if s.quantum.Swap(bytes) != bytes {
		limitUnsent(s.raw, int(bytes))
	}
}

// state returns a channel that is closed when the current drain has ended, or nil, and the error of writing.
func (s *Socket) state() (draining <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.draining, s.err
}

func recycle(b *[]byte) {
	if cap(*b) <= 4*maxQuantum {
		*b = (*b)[:0]
		writeBuffers.Put(b)
	}
}
