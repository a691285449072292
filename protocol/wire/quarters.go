package wire

import "github.com/trunkline/trunkline/protocol/internal/mpack"

// ListQuarters requests the addressed broker's counters for the last day.
type ListQuarters struct{}

// Quarters is the response to [ListQuarters], oldest first. The last interval may still be in progress.
type Quarters struct {
	Quarters []Quarter
}

// Quarter holds one broker's counters for a 15-minute interval.
type Quarter struct {
	Start          uint64 // Unix seconds, a multiple of 900
	Seconds        uint32 // how long the broker ran during the interval
	Suspect        bool   // the counters may be incomplete, because the broker started or its clock was changed
	Published      uint64 // records committed
	PublishedBytes uint64
	Refused        uint64 // rejected batches, requests and connections, except for leader changes
	Slow           uint64 // batches that took more than a second to acknowledge
	Delivered      uint64 // records sent to consumers and workers, including redeliveries
	Redelivered    uint64 // jobs returned for another attempt
	Failed         uint64 // jobs that expired, were rejected or exhausted their attempts
	Lag            uint64 // peak number of unacknowledged records
	Takeovers      uint64 // partitions that failed over to another leader
}

func (*ListQuarters) fields(*mpack.Codec) {}

func (m *Quarters) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Quarters, unlimited, nested)
}

func (m *Quarter) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Start)
	mpack.Uint(c, &m.Seconds)
	c.Bool(&m.Suspect)
	mpack.Uint(c, &m.Published)
	mpack.Uint(c, &m.PublishedBytes)
	mpack.Uint(c, &m.Refused)
	mpack.Uint(c, &m.Slow)
	mpack.Uint(c, &m.Delivered)
	mpack.Uint(c, &m.Redelivered)
	mpack.Uint(c, &m.Failed)
	mpack.Uint(c, &m.Lag)
	mpack.Uint(c, &m.Takeovers)
}
