//go:build !linux

package raftnet

import (
	"net"
	"syscall"
	"time"
)

// setUserTimeout has no equivalent here: a connection to a black hole ends by the read timeout.
func setUserTimeout(*net.TCPConn, time.Duration) {}

// setMaxUnsent has no equivalent here: behind a slow link messages wait for what the kernel took before.
func setMaxUnsent(*net.TCPConn, int) {}

// sendState knows nothing here: a write ends once none of it was taken for its limit.
func sendState(syscall.RawConn) (acked uint64, waits bool) { return 0, false }
