package wire

import "github.com/trunkline/trunkline/protocol/internal/mpack"

// Traffic is what one broker has counted since its start.
type Traffic struct {
	Published      uint64 // records committed
	PublishedBytes uint64
	Delivered      uint64    // records sent to consumers and workers, repeated ones too
	Latency        []Latency // of published batches, the shortest first
}

// Latency is one bucket of a histogram: the batches that took longer than those of the bucket before, from being read to being acknowledged.
type Latency struct {
	UpToMicros uint64 // the last bucket has the longer ones too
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
