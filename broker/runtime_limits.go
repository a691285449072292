package broker

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"

	"github.com/trunkline/trunkline/broker/internal/pressure"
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
		if limit := pressure.UsableMemory(os.DirFS("/")); limit < math.MaxInt64 {
			debug.SetMemoryLimit(limit / 4 * 3)
		}
	}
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
