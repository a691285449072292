package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// ListProducers requests the cluster's named producers, sorted by name.
type ListProducers struct {
	After string // list only names after this one; empty starts at the beginning
}

// Producers is the response to [ListProducers].
type Producers struct {
	Producers []NamedProducer
	More      bool // more producers follow the last one
}

// NamedProducer describes a registered producer name.
type NamedProducer struct {
	Name         string
	Producer     protocol.ProducerID
	Epoch        protocol.ProducerEpoch
	OpenedMillis uint64 // time since it was last opened, at least 1; 0 if unknown
}

// DeleteProducer removes a producer name. A process that opens it afterwards is a new producer and does not fence the
// old one.
type DeleteProducer struct {
	Name string
}

// DeleteProducerOK reports that the name is free.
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
