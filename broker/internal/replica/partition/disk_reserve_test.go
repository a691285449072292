package partition

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// fixedReserve has room for everything or for nothing.
type fixedReserve bool

func (fixedReserve) Return(uint64)                 {}
func (r fixedReserve) Borrow(uint64) bool          { return bool(r) }
func (r fixedReserve) TakeForDeletion(uint64) bool { return bool(r) }
func (r fixedReserve) TakeForOutput(uint64) bool   { return bool(r) }

func TestOnlyWhatFreesSpaceUsesTheReserve(t *testing.T) {
	marked := func(header, value string) []batch.Record {
		return []batch.Record{{Value: []byte(value), Headers: []batch.HeaderField{{Key: header, Value: []byte("1")}}}}
	}
	tombstone, empty := batch.Record{Key: []byte("k")}, batch.Record{Key: []byte("k"), Value: []byte{}}
	broker := protocol.InternalProducer("queue")
	for name, c := range map[string]struct {
		producer         protocol.ProducerID
		records          []batch.Record
		compacted, frees bool
	}{
		"tombstone":                {5, []batch.Record{tombstone}, true, true},
		"tombstone and value":      {5, []batch.Record{tombstone, empty}, true, false},
		"null value in a stream":   {5, []batch.Record{tombstone}, false, false},
		"dead letter":              {broker, marked(attr.OriginTopic, "v"), false, true},
		"forward":                  {broker, marked(attr.Forwarded, "v"), false, true},
		"dead letter of a client":  {5, marked(attr.OriginTopic, "v"), false, false},
		"retained QoS 2 message":   {broker, marked(attr.Retain, "v"), false, false},
		"cleared retained message": {5, marked(attr.Retain, ""), false, true},
	} {
		builder := batch.NewBuilder(batch.None)
		for _, r := range c.records {
			require.NoError(t, builder.Add(r))
		}
		b, err := builder.Build(nil, c.producer, 0, 0)
		require.NoError(t, err)
		for _, room := range []bool{true, false} {
			p := &Partition{cfg: Config{Reserve: fixedReserve(room)}}
			if c.compacted {
				p.keys.Store(&keyindex.Config{})
			}
			require.Equal(t, c.frees && room, p.takeReserve(b), name)
		}
	}
}
