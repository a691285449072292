package vitals

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/trunkline/trunkline/internal/localcluster"
)

// UncachedFDs counts the descriptors of a broker that its caches of open files do not explain. Those caches grow with the
// stored data, and hold one descriptor for each file of a partition. A second one counts, and so does a deleted file.
func UncachedFDs(b localcluster.Broker) (int64, error) {
	dir := fmt.Sprintf("/proc/%d/fd", b.PID)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return 0, fmt.Errorf("broker %d: %w", b.ID, err)
	}
	open, cached := 0, map[string]bool{}
	for _, e := range entries {
		target, err := os.Readlink(filepath.Join(dir, e.Name()))
		if err != nil {
			continue // The broker has just closed it.
		}
		open++
		if strings.Contains(target, "/partitions/") && !strings.HasSuffix(target, " (deleted)") {
			cached[target] = true
		}
	}
	return int64(open - len(cached)), nil
}
