package wire

import "github.com/trunkline/trunkline/protocol/internal/mpack"

// ListQuarters asks the addressed broker what it has counted in the last day.
type ListQuarters struct{}

// Quarters answers ListQuarters, the oldest first. The last one may not be over yet.
type Quarters struct {
	Quarters []Quarter
}

// Quarter is what one broker counted in a quarter of an hour.
type Quarter struct {
	Start          uint64 // Unix seconds, a multiple of 900
	Seconds        uint32 // of the quarter in which the broker ran
	Suspect        bool   // it was started, or its clock was set, in the quarter: something may be missing
	Published      uint64 // records committed
	PublishedBytes uint64
	Refused        uint64 // batches, requests and connections that were refused; not for a change of leaders
	Slow           uint64 // batches that were acknowledged after more than a second
	Delivered      uint64 // records sent to consumers and workers, repeated ones too
	Redelivered    uint64 // messages of shared subscriptions given back for another attempt
	Failed         uint64 // messages of shared subscriptions that expired, were rejected, or had no attempts left
	Lag            uint64 // records that subscriptions had not acknowledged, at the most
	Takeovers      uint64 // partitions that others had to take over from a leader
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
