package broker

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"github.com/trunkline/trunkline/broker/internal/admission/pressure"
)

// processors is how many this process may use.
var processors = runtime.GOMAXPROCS(0)

// LimitMemory sets Go's memory limit to three quarters of the available memory, unless GOMEMLIMIT is set. The available
// memory is the limit of the process's control group, or the machine's memory if that is less. The remaining quarter is
// for kernel buffers and for memory that Go does not count. A broker sizes its caches and its in-flight requests
// according to Go's limit.
func LimitMemory() {
	if os.Getenv("GOMEMLIMIT") == "" {
		if limit := pressure.UsableMemory(os.DirFS("/")); limit < math.MaxInt64 {
			debug.SetMemoryLimit(limit / 4 * 3)
		}
	}
}

// consumersPerProcessor is how many may ping at the usual pace: 170 pings a second.
const consumersPerProcessor = 64

// memoryLow reports whether the objects that survived the last garbage collection take most of Go's memory limit.
func memoryLow() bool {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return live[0].Value.Uint64() > uint64(memoryLimit()/3*2)
}
