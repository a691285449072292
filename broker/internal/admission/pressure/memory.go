package pressure

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// UsableMemory returns the smallest of the machine's memory and the limits of this process's control groups, or
// math.MaxInt64 if none is known. root is the root of the file system.
func UsableMemory(root fs.FS) int64 {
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
