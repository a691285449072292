package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// ListProducers asks for the names of producers that the cluster knows, in order.
type ListProducers struct {
	After string // only names after it; "": from the first one on
}

// Producers answers ListProducers.
type Producers struct {
	Producers []NamedProducer
	More      bool // ask for those after the last one
}

// NamedProducer is a name that a producer was opened with.
type NamedProducer struct {
	Name         string
	Producer     protocol.ProducerID
	Epoch        protocol.ProducerEpoch
	OpenedMillis uint64 // since it was opened last, at least 1; 0: not known
}

// DeleteProducer forgets a producer's name. Whoever opens it again is a new producer, which fences nobody.
type DeleteProducer struct {
	Name string
}

// DeleteProducerOK says that the name is free.
type DeleteProducerOK struct{}

func (m *ListProducers) fields(c *mpack.Codec) {
	c.String(&m.After)
}

func (m *Producers) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Producers, unlimited, nested)
	c.Bool(&m.More)
}

func (m *NamedProducer) fields(c *mpack.Codec) {
	c.String(&m.Name)
	mpack.Uint(c, &m.Producer)
	mpack.Uint(c, &m.Epoch)
	mpack.Uint(c, &m.OpenedMillis)
}

func (m *DeleteProducer) fields(c *mpack.Codec) {
	c.String(&m.Name)
}

func (*DeleteProducerOK) fields(*mpack.Codec) {}
