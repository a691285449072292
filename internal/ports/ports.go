// Package ports reserves ports on 127.0.0.1 for the clusters that tests, benchmarks and `trunkline local` run.
//
// A port that was free a moment ago may be taken by the time it is used: another call or process may find it too, or
// the kernel may assign it to an outgoing connection. Reserved ports avoid that:
//
//   - They are outside the kernel's ephemeral range.
//   - Each stays reserved while a file with its number exists in the owner's directory. Brokers can therefore restart,
//     and removing the directory releases the port (which a test that panics does not do).
//   - All processes share the links to these files, in trunkline-ports under the temporary directory.
package ports

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"syscall"
)

// Reserve returns n addresses whose ports are free for UDP and TCP and belong to dir, which it creates if missing.
func Reserve(dir string, n int) ([]netip.AddrPort, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("reserve ports: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("reserve ports: %w", err)
	}
	links, err := openLinks()
	if err != nil {
		return nil, fmt.Errorf("reserve ports: %w", err)
	}
	defer links.close()

	low, high := span(os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range"))
	first := rand.IntN(high - low)
	var out []netip.AddrPort
	for i := 0; i < high-low && len(out) < n; i++ {
		addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), uint16(low+(first+i)%(high-low)))
		ok, err := links.take(dir, addr)
		if err != nil {
			return nil, fmt.Errorf("reserve port %d: %w", addr.Port(), err)
		}
		if ok {
			out = append(out, addr)
		}
	}
	if len(out) < n {
		return nil, fmt.Errorf("reserve ports: only %d of %d are free between %d and %d on 127.0.0.1", len(out), n, low, high)
	}
	return out, nil
}

// links is the directory of links, locked for this process alone. All users of the machine share it, as they share its ports.
type links struct {
	dir   *os.File        // nil: this process cannot use it, and reserves what is free now
	taken map[string]bool // ports that belong to somebody
}

func openLinks() (links, error) {
	path := filepath.Join(os.TempDir(), "trunkline-ports")
	if os.Mkdir(path, 0o700) == nil {
		_ = os.Chmod(path, 0o777|os.ModeSticky) // if that fails, others do without it
	}
	dir, err := os.Open(path)
	if err != nil {
		return links{}, nil //nolint:nilerr // a cluster needs no directory for temporary files
	}
	l := links{dir: dir, taken: map[string]bool{}}
	if err := lock(dir); err != nil {
		l.close()
		if errors.Is(err, errors.ErrUnsupported) {
			err = nil
		}
		return links{}, err
	}
	return l, l.sweep()
}

// sweep removes the links whose files are gone, or other users would soon find no port without one, and notes the rest.
func (l links) sweep() error {
	ports, err := l.dir.Readdirnames(-1)
	for _, port := range ports {
		link := filepath.Join(l.dir.Name(), port)
		// A file that this user may not see is there all the same, and a link of another user stays.
		if _, err := os.Stat(link); !errors.Is(err, fs.ErrNotExist) || os.Remove(link) != nil {
			l.taken[port] = true
		}
	}
	return err
}

// close releases the lock.
func (l links) close() { _ = l.dir.Close() } // of nil, too

// take reserves a port for dir, unless it belongs to somebody or somebody uses it.
func (l links) take(dir string, addr netip.AddrPort) (bool, error) {
	port := strconv.Itoa(int(addr.Port()))
	if l.taken[port] || !free(addr) {
		return false, nil
	}
	mark := filepath.Join(dir, port)
	if err := os.WriteFile(mark, nil, 0o600); err != nil || l.dir == nil {
		return err == nil, err
	}
	err := os.Symlink(mark, filepath.Join(l.dir.Name(), port))
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		err = nil
	}
	return err == nil, err
}

// span returns the first port that may be reserved and the one after the last: outside the range from which the kernel takes
// ports itself, as its file says, if that leaves room.
func span(kernel []byte, err error) (low, high int) {
	const room = 5000
	low, high = 15000, 32000 // below the range of Linux, of macOS and of the BSDs
	var first, last int
	if err != nil {
		return low, high
	}
	if _, err := fmt.Sscan(string(kernel), &first, &last); err != nil || first >= high || last < low {
		return low, high
	}
	switch {
	case first-low >= room:
		return low, first
	case 1<<16-1-last >= room:
		return last + 1, 1 << 16
	}
	return low, high
}

// free reports whether nobody listens at addr.
func free(addr netip.AddrPort) bool {
	// A process that starts holds copies of all open sockets until it runs its own program: the port would still be in use after
	// it was closed here. On other systems the net package takes this lock itself.
	if runtime.GOOS == "linux" {
		tryPidfd()
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	u, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(addr))
	if err != nil {
		return false
	}
	l, err := net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(addr))
	if err == nil {
		err = l.Close()
	}
	return errors.Join(err, u.Close()) == nil
}

// tryPidfd has the os package find out now whether the kernel knows pidfd. It does so once, when it first needs to know, by
// starting a process without syscall.ForkLock.
var tryPidfd = sync.OnceFunc(func() {
	if p, err := os.FindProcess(os.Getpid()); err == nil {
		_ = p.Release()
	}
})
