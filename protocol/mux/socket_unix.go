//go:build linux || darwin

package mux

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"
)

// limitUnsent bounds the data that waits in the kernel without being in flight. By default that may be megabytes, and a
// heartbeat would wait behind them.
func limitUnsent(raw syscall.RawConn, bytes int) {
	if raw == nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, bytes) // the connection works without it
	})
}

// tryWrite writes as much as the kernel takes without waiting. An error is left for the next ordinary write to find.
func tryWrite(raw syscall.RawConn, b []byte) (n int) {
	if raw == nil {
		return 0
	}
	_ = raw.Write(func(fd uintptr) bool {
		n, _ = unix.Write(int(fd), b)
		return true
	})
	return max(n, 0)
}

// atEOF reports whether a read would find the connection closed or reset. It consumes no data.
func atEOF(raw syscall.RawConn) (closed bool) {
	if raw == nil {
		return false
	}
	_ = raw.Control(func(fd uintptr) { // the socket does not block
		n, _, err := unix.Recvfrom(int(fd), make([]byte, 1), unix.MSG_PEEK)
		closed = n == 0 && err == nil || errors.Is(err, unix.ECONNRESET)
	})
	return closed
}
