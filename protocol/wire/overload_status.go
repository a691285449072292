package wire

import "github.com/trunkline/trunkline/protocol/internal/mpack"

// The causes of overload that a broker reports. Readers must accept others.
const (
	CauseQueue     = "queue"     // appends wait for their partitions, and no single resource explains it
	CauseMemory    = "memory"    // the memory for publishes is used up
	CauseDisk      = "disk"      // the Raft log is written without a pause
	CauseProcessor = "processor" // goroutines wait for processors
	CauseReader    = "reader"    // publishers are paced so that a reader catches up; only older brokers do that
	CauseReplica   = "replica"   // publishers are paced so that a replica catches up
)

// OverloadStatus describes a broker that is offered more than it can append.
type OverloadStatus struct {
	Cause       string
	SinceMillis uint64 // how long the overload has lasted
	// Class is the threshold. More urgent classes are not affected, and less urgent ones get only a trickle.
	Class uint8
	// ReducePercent is the reduction of Class. It is 0 while Class is slowed only by back-pressure.
	ReducePercent uint8
	DelayMicros   uint64     // the standing queueing delay
	HeldBack      []HeldBack // since the overload began, longest wait first
	HeldBackTotal uint32
}

// HeldBack counts the publishes of one account and class that have waited for admission.
type HeldBack struct {
	Account    string // empty for clients without an account
	Class      uint8
	Bytes      uint64
	WaitMillis uint64 // summed over the batches
}

func (m *OverloadStatus) fields(c *mpack.Codec) {
	c.String(&m.Cause)
	mpack.Uint(c, &m.SinceMillis)
	mpack.Uint(c, &m.Class)
	mpack.Uint(c, &m.ReducePercent)
	mpack.Uint(c, &m.DelayMicros)
	mpack.Slice(c, &m.HeldBack, unlimited, nested)
	mpack.Uint(c, &m.HeldBackTotal)
}

func (m *HeldBack) fields(c *mpack.Codec) {
	c.String(&m.Account)
	mpack.Uint(c, &m.Class)
	mpack.Uint(c, &m.Bytes)
	mpack.Uint(c, &m.WaitMillis)
}
