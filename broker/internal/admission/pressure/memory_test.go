package pressure

import (
	"math"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestUsableMemory(t *testing.T) {
	machine := map[string]string{"proc/meminfo": "MemTotal:       16316412 kB\nMemFree:          123 kB\n"}
	for name, c := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"no limit":               {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "max\n"}, 16316412 << 10},
		"a container's own view": {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "268435456\n"}, 256 << 20},
		"a unit in a slice with a limit": {map[string]string{
			"proc/self/cgroup":                      "0::/system.slice/trunklined.service\n",
			"sys/fs/cgroup/system.slice/memory.max": "536870912\n",
		}, 512 << 20},
		"throttled before it is killed": {map[string]string{
			"proc/self/cgroup": "0::/a\n", "sys/fs/cgroup/a/memory.max": "536870912\n", "sys/fs/cgroup/a/memory.high": "402653184\n",
		}, 384 << 20},
		"version 1, named as the host sees it": {map[string]string{
			"proc/self/cgroup":                           "5:cpu,cpuacct:/\n4:memory:/docker/46b2\n0::/\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "402653184\n",
		}, 384 << 20},
		"version 1 without a limit": {map[string]string{
			"proc/self/cgroup": "4:memory:/\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n",
		}, 16316412 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			root := fstest.MapFS{}
			for _, files := range []map[string]string{machine, c.files} {
				for path, text := range files {
					root[path] = &fstest.MapFile{Data: []byte(text)}
				}
			}
			require.Equal(t, c.want, UsableMemory(root))
		})
	}
	require.Equal(t, int64(math.MaxInt64), UsableMemory(fstest.MapFS{}), "another system")
}
