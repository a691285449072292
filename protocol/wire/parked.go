package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// MaxParkedKeys is how many keys one ParkedKeys has at most.
const MaxParkedKeys = 10_000

// ListParked asks the leader of a partition for the keys whose messages wait until somebody wakes them.
type ListParked struct {
	Topic        protocol.TopicID
	Partition    protocol.Partition
	Subscription string
	After        string // only keys after it, in the order of their bytes
}

// ParkedKeys answers ListParked, in the order of the keys' bytes.
type ParkedKeys struct {
	Keys []ParkedKey
	More bool // ask for those after the last one
}

// ParkedKey is a key whose messages wait.
type ParkedKey struct {
	Key        string
	LeftMillis uint64 // until they are ready by themselves, at least 1; 0: not before somebody wakes the key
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
