package storefs

import (
	"errors"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// startWriteback queues the dirty pages of the range for writing. File systems that do not know the call
// (some network and FUSE ones) just go without: it is a hint.
func startWriteback(f *os.File, off, n int64) error {
	err := unix.SyncFileRange(int(f.Fd()), off, n, unix.SYNC_FILE_RANGE_WRITE)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.ENOSYS), errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.EINVAL),
		errors.Is(err, unix.ESPIPE):
		return nil
	}
	return os.NewSyscallError("sync_file_range", err)
}

// dropCache is posix_fadvise.
func dropCache(f *os.File, off, n int64) error {
	return os.NewSyscallError("fadvise", unix.Fadvise(int(f.Fd()), off, n, unix.FADV_DONTNEED))
}

// datasync is fdatasync. A signal does not interrupt it halfway: it is then begun again, which is no retry of a
// failed one.
func datasync(f *os.File) error {
	defer runtime.KeepAlive(f)
	for {
		switch errno := blockingSyscall(unix.SYS_FDATASYNC, f.Fd()); errno {
		case 0:
			return nil
		case unix.EINTR:
		default:
			return os.NewSyscallError("fdatasync", errno)
		}
	}
}

// briefDatasync is datasync as an ordinary system call.
func briefDatasync(f *os.File) error {
	defer runtime.KeepAlive(f)
	for {
		if err := unix.Fdatasync(int(f.Fd())); !errors.Is(err, unix.EINTR) {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}

// reserve is fallocate. File systems without it only get the length.
func reserve(f *os.File, size int64) error {
	for size > 0 {
		err := unix.Fallocate(int(f.Fd()), 0, 0, size)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, unix.EINTR):
		case errors.Is(err, unix.ENOSYS), errors.Is(err, unix.EOPNOTSUPP):
			return lengthen(f, size)
		default:
			return os.NewSyscallError("fallocate", err)
		}
	}
	return lengthen(f, size)
}

// damageErrors are how Linux reports a bad sector, a damaged inode or directory, and a wrong checksum of the file system.
var damageErrors = []error{unix.EIO, unix.EUCLEAN, unix.EBADMSG}

// writeDirect is WriteAt with O_DIRECT. A file system that lacks it, or needs a coarser alignment, answers EINVAL.
func (f osFile) writeDirect(b []byte, off int64) (int, error) {
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_DIRECT); err != nil {
		return f.WriteAt(b, off)
	}
	n, err := f.WriteAt(b, off)
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETFL, 0); err != nil {
		return n, os.NewSyscallError("fcntl", err)
	}
	if errors.Is(err, unix.EINVAL) {
		return f.WriteAt(b, off)
	}
	return n, err
}
