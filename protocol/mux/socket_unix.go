//go:build linux || darwin

package mux

import (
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
