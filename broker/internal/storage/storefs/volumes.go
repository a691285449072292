package storefs

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Volume is the space of a file system.
type Volume struct {
	Path        string // a file or directory on it
	Free, Total uint64 // bytes; Free is what an ordinary user may still write
}

func (osFS) Space(name string) (Volume, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(name, &st); err != nil {
		return Volume{}, &os.PathError{Op: "statfs", Path: name, Err: err}
	}
	free := uint64(st.Bavail) * uint64(st.Bsize) //nolint:unconvert // it is signed on FreeBSD
	return Volume{Path: name, Free: free, Total: st.Blocks * uint64(st.Bsize)}, nil
}

// Fullest returns the file system with the least free space among those that hold the paths.
func Fullest(fsys FS, paths ...string) (fullest Volume, err error) {
	for i, path := range paths {
		v, err := fsys.Space(path)
		if err != nil {
			return Volume{}, err
		}
		if i == 0 || v.Free < fullest.Free {
			fullest = v
		}
	}
	return fullest, nil
}

// Volumes returns the roots that exist, and one path for each other file system that a mount or a symbolic link below them leads to.
// It keeps every root because a project quota can give a directory less space than its device has. It skips what it cannot read, and
// hidden names: file systems show their read-only snapshots under those, with no free space.
// Only OS has mounts, so the result is empty for any other FS.
func Volumes(fsys FS, roots ...string) (paths []string) {
	if fsys != OS {
		return nil
	}
	devices, visited := map[uint64]bool{}, map[[2]uint64]bool{}
	var visit func(path string, root bool)
	visit = func(path string, root bool) {
		var st unix.Stat_t
		if unix.Stat(path, &st) != nil {
			return
		}
		device := uint64(st.Dev) //nolint:unconvert // it is narrower on macOS
		inode := [2]uint64{device, st.Ino}
		if visited[inode] { // symbolic links can form a cycle
			return
		}
		if root || !devices[device] {
			paths = append(paths, path)
		}
		devices[device], visited[inode] = true, true
		entries, _ := os.ReadDir(path)
		for _, e := range entries {
			if e.Type()&(fs.ModeDir|fs.ModeSymlink) != 0 && !strings.HasPrefix(e.Name(), ".") {
				visit(filepath.Join(path, e.Name()), false)
			}
		}
	}
	for _, root := range roots {
		visit(root, true)
	}
	return paths
}

// OtherDevice reports whether two paths exist and are on different file systems.
func OtherDevice(fsys FS, a, b string) bool {
	var one, other unix.Stat_t
	return fsys == OS && unix.Stat(a, &one) == nil && unix.Stat(b, &other) == nil && one.Dev != other.Dev
}
