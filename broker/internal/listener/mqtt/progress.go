package mqtt

import (
	"errors"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// progressConn is a socket whose timeouts count from the client's last progress. It lies below TLS and WebSocket, which
// hide the bytes of an incomplete record or frame, and cannot continue after a timeout.
//
// Any byte that arrives is progress. A byte that leaves is progress only if it had to wait for the client, because the
// kernel of a client that hangs accepts bytes too.
type progressConn struct {
	net.Conn
	c *conn

	// Only the reader uses the following fields.
	timeout  time.Duration // of the current read; 0 means none
	begun    time.Time     // when the reader began to wait
	received time.Time     // when bytes last arrived, or else begun
	behind   bool          // the kernel had unsent bytes at the last timeout of this read

	unblocked atomic.Pointer[time.Time] // when a write that had to wait last advanced
}

// await begins a read, which fails after timeout without progress; conn.mu is held.
func (p *progressConn) await(timeout time.Duration) {
	now, deadline := time.Now(), time.Time{}
	if p.timeout, p.begun, p.received, p.behind = timeout, now, now, false; timeout > 0 {
		deadline = now.Add(timeout)
	}
	_ = p.SetReadDeadline(deadline) // if the socket is closed, the read reports that
}

// discount takes back the progress of the current read, whose bytes were not part of a packet.
func (p *progressConn) discount() { p.received = p.begun }

func (p *progressConn) Read(b []byte) (int, error) {
	for {
		n, err := p.Conn.Read(b)
		if n > 0 {
			p.received = time.Now()
			return n, nil // the next read repeats an error
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) || !p.extend() {
			return 0, err
		}
	}
}

// extend moves the deadline of a read, and reports false if the read must fail.
func (p *progressConn) extend() bool {
	p.c.mu.Lock()
	defer p.c.mu.Unlock()
	if p.c.cause != nil {
		return false
	}
	left := max(p.timeLeft(), p.c.requests.timeLeft(p.timeout))
	return left > 0 && p.SetReadDeadline(time.Now().Add(left)) == nil
}

// timeLeft returns how much longer the reader waits if the client makes no further progress.
func (p *progressConn) timeLeft() time.Duration {
	idle := time.Since(p.received)
	var info *unix.TCPInfo
	var err error
	p.controlTCP(func(fd int) { info, err = unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO) })
	if info != nil && err == nil { // writes say little, because the kernel takes their bytes in large steps
		if p.behind || info.Notsent_bytes > 0 {
			// A dead link acknowledges nothing, and a client whose window stays closed is sent nothing.
			idle = min(idle, time.Duration(max(info.Last_ack_recv, info.Last_data_sent))*time.Millisecond)
		}
		p.behind = info.Notsent_bytes > 0
	} else if at := p.unblocked.Load(); at != nil {
		idle = min(idle, time.Since(*at))
	}
	return p.timeout - idle
}

// Write waits for as long as the connection lasts. A large receive buffer can hide for many minutes that a client reads, so
// only the reader decides that the client is gone.
func (p *progressConn) Write(b []byte) (written int, err error) {
	for waited := false; ; waited = true {
		begun, ended := time.Now(), p.c.ctx.Err() != nil
		_ = p.SetWriteDeadline(begun.Add(writePoll))
		n, err := p.Conn.Write(b[written:])
		if n > 0 && (waited || err == nil && time.Since(begun) > blockedWrite) {
			p.unblocked.Store(new(time.Now()))
		}
		if written += n; ended || !errors.Is(err, os.ErrDeadlineExceeded) {
			return written, err
		}
	}
}

// limitUnsent keeps the backlog of a slow client in the log. In the kernel, megabytes of it would precede each answer to a
// ping, and the client would give up.
func (p *progressConn) limitUnsent() {
	p.controlTCP(func(fd int) { _ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, writeBytes) })
}

// controlTCP calls f if the socket is an open TCP socket of the kernel.
func (p *progressConn) controlTCP(f func(fd int)) {
	if tcp, ok := p.Conn.(syscall.Conn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { f(int(fd)) })
		}
	}
}

// CloseWrite ends the stream, if the socket can do that and stay open.
func (p *progressConn) CloseWrite() error {
	if half, ok := p.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
