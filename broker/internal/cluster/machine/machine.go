// Package machine describes the computer on which a broker runs, so that tests can give it a simulated one.
package machine

import (
	"time"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/sockets"
)

// Machine is a private part of broker.Config. The zero value stands for the real computer.
type Machine struct {
	// Network opens every socket of the broker.
	Network sockets.Network
	// FS holds the data directory, and the certificates and tokens that the configuration names.
	FS storefs.FS
	// Store returns the object store that a URL of the configuration stands for.
	Store func(url string) objectstore.Store
	// ProcessorTime returns how much the broker has used. Against a simulated clock, the real value would look like
	// overload at random moments.
	ProcessorTime func() time.Duration
	// Wall is the wall clock, from which the brokers derive the time that they agree on.
	Wall func() time.Time
	// Memory is the number of bytes from which the budgets are sized, instead of Go's memory limit.
	Memory int64
	// JournalFileBytes is the size of a journal file. The files are preallocated, which is expensive in memory.
	JournalFileBytes int64
	// RaftLogEntries is the length at which a partition's Raft log is compacted. A small one makes snapshots common.
	RaftLogEntries uint64
	// HistoryOnDisk makes partitions move even a few idempotency keys and outcomes of jobs to disk.
	HistoryOnDisk bool
	// EvictIdleStreams makes idle produce streams give way to each new stream, as if memory were short.
	EvictIdleStreams bool
	// BeginAsleep makes new partitions sleep until their first use, as on a broker that has very many.
	BeginAsleep bool
	// SlowDisk says that syncs are slow. A broker cannot measure that on a disk that takes no simulated time.
	SlowDisk bool
}

// Configure sets the machine of a *broker.Config. Package broker sets this variable during its initialisation, which
// keeps the field out of the public API.
var Configure func(config any, m Machine)
