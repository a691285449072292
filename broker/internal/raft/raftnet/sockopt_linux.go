package raftnet

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

func setUserTimeout(c *net.TCPConn, d time.Duration) {
	setTCP(c, unix.TCP_USER_TIMEOUT, int(d.Milliseconds()))
}

// setMaxUnsent bounds what the kernel takes from a writer beyond what it has sent.
func setMaxUnsent(c *net.TCPConn, bytes int) { setTCP(c, unix.TCP_NOTSENT_LOWAT, bytes) }

func setTCP(c *net.TCPConn, option, value int) {
	rc, err := c.SyscallConn()
	if err != nil {
		return
	}
	_ = rc.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, option, value) })
}

// sendState returns how many bytes the other end has acknowledged so far, and whether more wait to be sent.
func sendState(rc syscall.RawConn) (acked uint64, waits bool) {
	_ = rc.Control(func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			acked, waits = info.Bytes_acked, info.Notsent_bytes > 0
		}
	})
	return acked, waits
}
