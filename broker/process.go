package broker

import (
	"io/fs"
	"math"
	"os"
	"path"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
)

// processors is how many this process may use, as it was before RaiseProcs.
var processors = runtime.GOMAXPROCS(0)

// RaiseProcs sets GOMAXPROCS to at least 8 unless the user chose a value: blocking fsyncs hold Ps, and on
// two cores throughput doubles when there are Ps left for the rest (docs/decisions.md, 7).
// Under a CPU limit it changes nothing.
func RaiseProcs() {
	if procs := raisedProcs(processors, runtime.NumCPU()); os.Getenv("GOMAXPROCS") == "" && procs != processors {
		runtime.GOMAXPROCS(procs)
	}
}

// raisedProcs is what RaiseProcs makes of procs. Go begins with one for each core unless the control group may use less than all of them.
// More threads would then use up the group's time at the beginning of each period, and the kernel would stop the whole broker until its end.
func raisedProcs(procs, cores int) int {
	if procs < cores {
		return procs
	}
	return max(procs, 8)
}

// LimitMemory makes Go's memory limit three quarters of what this process may use, unless the user set GOMEMLIMIT: its control group's
// limit, or the machine's memory if that is less. The rest is for buffers of the kernel and what Go does not count. A broker shares what
// Go may use among its caches and the requests that it takes at once; see ofMemory.
func LimitMemory() {
	if os.Getenv("GOMEMLIMIT") == "" {
		if limit := usableMemory(os.DirFS("/")); limit < math.MaxInt64 {
			debug.SetMemoryLimit(limit / 4 * 3)
		}
	}
}

// usableMemory returns the least of the machine's memory and the limits of the control groups that this process is in, or math.MaxInt64.
// root is the file system; what it does not have limits nothing.
func usableMemory(root fs.FS) int64 {
	limit := int64(math.MaxInt64)
	lower := func(file string) {
		text, _ := fs.ReadFile(root, file)
		if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && n > 0 { // or "max"
			limit = min(limit, n)
		}
	}
	groups, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(groups)) {
		id, rest, _ := strings.Cut(strings.TrimSpace(line), ":") // "4:memory:/a/b", or "0::/a/b" in version 2
		controllers, group, _ := strings.Cut(rest, ":")
		mount, files := "sys/fs/cgroup", []string{"memory.max", "memory.high"}
		if id != "0" {
			if !slices.Contains(strings.Split(controllers, ","), "memory") {
				continue
			}
			mount, files = "sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
		}
		// In a container the group may be named as the host sees it, while the mount shows it as the root.
		for group = path.Clean("/" + group); ; group = path.Dir(group) {
			for _, file := range files {
				lower(path.Join(mount, group, file))
			}
			if group == "/" {
				break
			}
		}
	}
	return min(limit, machineMemory(root))
}

// machineMemory reads "MemTotal:  16316412 kB".
func machineMemory(root fs.FS) int64 {
	text, _ := fs.ReadFile(root, "proc/meminfo")
	for line := range strings.Lines(string(text)) {
		f := strings.Fields(line)
		if len(f) == 3 && f[0] == "MemTotal:" {
			if kilobytes, err := strconv.ParseInt(f[1], 10, 64); err == nil && kilobytes > 0 {
				return kilobytes << 10
			}
		}
	}
	return math.MaxInt64
}

// consumersPerProcessor is how many may ping at the usual pace: 170 pings a second.
const consumersPerProcessor = 64

// What a broker with enough memory holds at once.
const (
	serverInFlight Bytes = 256 << 20 // publishes of all connections
	connDelivery   Bytes = 32 << 20  // batches on their way to one connection
)

// ofMemory returns n, or that part of Go's memory limit if it is less.
func ofMemory(part, n Bytes) Bytes {
	return min(n, Bytes(debug.SetMemoryLimit(-1))/part)
}
