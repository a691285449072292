//go:build linux || darwin

package objectstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

const (
	// A directory leaves a tenth of its volume free, but at most maxReserve, because a broker may share that volume.
	maxReserve = 4 << 30
	// Objects up to smallObject may use half of the reserve, because pruning must write before it can delete.
	smallObject = 4 << 10
)

func checkSpace(dir string, size int) error {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil || st.Blocks == 0 { // some file systems report no size
		return err
	}
	free, reserve := st.Bavail*uint64(st.Bsize), min(st.Blocks*uint64(st.Bsize)/10, maxReserve)
	if size <= smallObject {
		reserve /= 2
	}
	if free < reserve+uint64(size) {
		return fmt.Errorf("the volume of %s has only %d MiB free", dir, free>>20)
	}
	return nil
}

// inheritOwner gives what root has created to the owner of its directory. Otherwise, brokers could not read what an
// operator has written with sudo.
func inheritOwner(path string) {
	var parent syscall.Stat_t
	if os.Geteuid() == 0 && syscall.Stat(filepath.Dir(path), &parent) == nil {
		_ = os.Lchown(path, int(parent.Uid), int(parent.Gid)) // a network file system may refuse it
	}
}

func syncDir(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
