package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// Append appends the encoded message to dst.
func (m *Join) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *Join) Decode(b []byte) error {
	*m = Join{}
	return decode("Join", b, m.fields)
}

func (m *Join) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	c.String(&m.Subscription)
	c.String(&m.Consumer)
	mpack.Uint(c, &m.Broker)
	c.Bool(&m.Positions)
	mpack.Uint(c, &m.Instance)
	c.Bool(&m.Again)
}

// Append appends the encoded message to dst.
func (m *Share) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *Share) Decode(b []byte) error {
	*m = Share{}
	return decode("Share", b, m.fields)
}

func (m *Share) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Partitions, protocol.MaxPartitions, mpack.Uint)
	mpack.Slice(c, &m.Positioned, protocol.MaxPartitions, mpack.Uint)
	c.Bool(&m.Pending)
}
