package storefs

import (
	"syscall"
	_ "unsafe" // for go:linkname
)

// The runtime keeps these two for other packages, with these signatures (go.dev/issue/67401).
//
//go:linkname entersyscallblock runtime.entersyscallblock
func entersyscallblock()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()

// blockingSyscall makes a system call that is sure to wait, and gives this goroutine's processor to the others first. After an
// ordinary call they stand still until the runtime's monitor has noticed, which takes 20 µs to 10 ms and makes it look again every
// 20 µs. The stack must not grow between entering and leaving.
//
//go:nosplit
//go:norace
func blockingSyscall(trap, fd uintptr) syscall.Errno {
	entersyscallblock()
	_, _, errno := syscall.RawSyscall6(trap, fd, 0, 0, 0, 0, 0)
	exitsyscall()
	return errno
}
