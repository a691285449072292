package broker

import (
	"bytes"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"

	"github.com/stretchr/testify/require"
)

// work is what an operation costs in total, on all brokers and clients. Only the brokers' fsyncs have a limit, because
// the rest varies with the order of goroutines.
type work [workKinds]int

const (
	packets     = iota
	allocations // including those of the simulated network
	wakeUps     // goroutines that have started, or have waited for a channel, a lock or a condition
	raftSteps   // rounds of the step workers
	visits      // replicas that those rounds have looked at
	systemCalls // operations on files, and a write and a read for each packet
	workKinds
)

// workSoFar needs the block profile. It reads the allocations last or first, so that its own do not count.
func (m *meteredCluster) workSoFar(atStart bool) (w work) {
	var stats runtime.MemStats
	if !atStart {
		runtime.ReadMemStats(&stats)
	}
	w[packets], w[wakeUps] = m.network.Sent(), countWakeUps()
	w[systemCalls] = int(m.fileOperations.Load()) + 2*w[packets]
	for _, b := range m.brokers {
		steps, visited := b.node.Steps()
		w[raftSteps], w[visits] = w[raftSteps]+int(steps), w[visits]+int(visited)
	}
	if atStart {
		runtime.ReadMemStats(&stats)
	}
	w[allocations] = int(stats.Mallocs)
	return w
}

func (w work) minus(other work) work {
	for i := range w {
		w[i] -= other[i]
	}
	return w
}

func (w work) lowest(other work) work {
	for i := range w {
		w[i] = min(w[i], other[i])
	}
	return w
}

var blockRecords = make([]runtime.BlockProfileRecord, 1<<12)

func countWakeUps() int {
	created := []metrics.Sample{{Name: "/sched/goroutines-created:goroutines"}}
	metrics.Read(created)
	n, fits := runtime.BlockProfile(blockRecords)
	for ; !fits; n, fits = runtime.BlockProfile(blockRecords) {
		blockRecords = make([]runtime.BlockProfileRecord, 2*n)
	}
	total := int(created[0].Value.Uint64())
	for i := range blockRecords[:n] {
		total += int(blockRecords[i].Count)
	}
	return total
}

// countCopies returns how often the heap has the value of countedRecord after an operation, beside the original. It
// misses the copies in stacks and in the journal's mapped memory, and those whose buffers were used again. It includes
// those in the simulated disks.
func countCopies(t *testing.T, operation func()) int {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	value := countedRecord.Value
	value[len(value)-1]++ // Earlier operations have left their own copies.
	operation()
	name := filepath.Join(t.TempDir(), "heap")
	f, err := os.Create(name)
	require.NoError(t, err)
	debug.WriteHeapDump(f.Fd())
	require.NoError(t, f.Close())
	heap, err := os.ReadFile(name)
	require.NoError(t, err)
	require.NoError(t, os.Remove(name))
	defer clear(heap)
	return bytes.Count(heap, value) - 1
}
