//go:build unix && !linux

package storefs

import (
	"os"
	"syscall"
)

// startWriteback has no counterpart outside Linux.
func startWriteback(*os.File, int64, int64) error { return nil }

// dropCache has no counterpart everywhere.
func dropCache(*os.File, int64, int64) error { return nil }

// datasync has no counterpart everywhere; Sync promises more.
func datasync(f *os.File) error { return f.Sync() }

// reserve has no counterpart outside Linux.
func reserve(f *os.File, size int64) error { return lengthen(f, size) }

var damageErrors = []error{syscall.EIO}

func briefDatasync(f *os.File) error { return datasync(f) }

// writeDirect has no counterpart everywhere.
func (f osFile) writeDirect(b []byte, off int64) (int, error) { return f.WriteAt(b, off) }
