package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// MaxParkedKeys is the maximum number of keys in one [ParkedKeys].
const MaxParkedKeys = 10_000

// ListParked requests the parked keys of a partition from its leader.
type ListParked struct {
	Topic        protocol.TopicID
	Partition    protocol.Partition
	Subscription string
	After        string // list only keys after this one, in byte order
}

// ParkedKeys is the response to [ListParked]. The keys are in byte order.
type ParkedKeys struct {
	Keys []ParkedKey
	More bool // more keys follow the last one
}

// ParkedKey is a key whose messages are suspended.
type ParkedKey struct {
	Key        string
	LeftMillis uint64 // time until the key wakes by itself, at least 1; 0 if it must be woken
}

func (m *ListParked) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Topic)
	mpack.Uint(c, &m.Partition)
	c.String(&m.Subscription)
	c.String(&m.After)
}

func (m *ParkedKeys) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Keys, unlimited, nested)
	c.Bool(&m.More)
}

func (m *ParkedKey) fields(c *mpack.Codec) {
	c.String(&m.Key)
	mpack.Uint(c, &m.LeftMillis)
}
