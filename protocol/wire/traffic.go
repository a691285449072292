package wire

import "github.com/trunkline/trunkline/protocol/internal/mpack"

// Traffic holds one broker's counters since it started.
type Traffic struct {
	Published      uint64 // records committed
	PublishedBytes uint64
	Delivered      uint64    // records sent to consumers and workers, including redeliveries
	Latency        []Latency // histogram of publish latency, shortest first
}

// Latency is one bucket of a histogram. It counts the batches whose time from being read to being acknowledged is above
// the previous bucket's bound and at most its own.
type Latency struct {
	UpToMicros uint64 // the last bucket also counts slower batches
	Batches    uint64
}

func (m *Traffic) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Published)
	mpack.Uint(c, &m.PublishedBytes)
	mpack.Uint(c, &m.Delivered)
	mpack.Slice(c, &m.Latency, unlimited, nested)
}

func (m *Latency) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.UpToMicros)
	mpack.Uint(c, &m.Batches)
}
