package mux

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// kernelRTT returns the round-trip times that TCP has measured, or zeros.
func kernelRTT(raw syscall.RawConn) (rtt RTT) {
	if raw == nil {
		return rtt
	}
	_ = raw.Control(func(fd uintptr) { // fails only if the socket is closed
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			const unit = time.Microsecond
			rtt = RTT{Min: time.Duration(info.Min_rtt) * unit, Smoothed: time.Duration(info.Rtt) * unit, Deviation: time.Duration(info.Rttvar) * unit}
		}
	})
	return rtt
}

// kernelDelivered reports whether the peer's kernel is known to have acknowledged all data.
func kernelDelivered(raw syscall.RawConn) (delivered bool) {
	if raw == nil {
		return false
	}
	_ = raw.Control(func(fd uintptr) { // fails only if the socket is closed
		queued, err := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ)
		delivered = err == nil && queued == 0
	})
	return delivered
}
