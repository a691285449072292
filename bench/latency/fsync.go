package latency

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// interceptFsyncs makes every fsync, fdatasync and msync of this process and its descendants wait for an answer on the
// returned descriptor.
func interceptFsyncs() (*os.File, error) {
	const equal = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: equal, K: unix.SYS_FSYNC, Jt: 3},
		{Code: equal, K: unix.SYS_FDATASYNC, Jt: 2},
		{Code: equal, K: unix.SYS_MSYNC, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	// The filter covers all threads. A signal must not restart a call that is already waiting, which would double its delay.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH |
		unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program))) //nolint:gosec // unix has no wrapper
	if errno != 0 {
		return nil, os.NewSyscallError("seccomp", errno)
	}
	return os.NewFile(fd, "fsyncs"), nil
}

// receiveFsync returns the ID of a waiting call. It reports false if the caller has been interrupted or killed.
func receiveFsync() (uint64, bool) {
	var notification struct { // seccomp_notif
		id uint64
		_  [72]byte
	}
	_, _, errno := unix.RawSyscall(unix.SYS_IOCTL, notifyFD, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&notification))) //nolint:gosec // unix has no wrapper
	return notification.id, errno == 0
}

// resumeFsync lets the kernel execute the call, unless its process has been killed.
func resumeFsync(id uint64) error {
	response := struct { // seccomp_notif_resp
		id    uint64
		_     [12]byte
		flags uint32
	}{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	for {
		switch _, _, errno := unix.RawSyscall(unix.SYS_IOCTL, notifyFD, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response))); errno { //nolint:gosec // unix has no wrapper
		case 0, unix.ENOENT:
			return nil
		case unix.EINTR:
		default:
			return os.NewSyscallError("resume an fsync", errno)
		}
	}
}
