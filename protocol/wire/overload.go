package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// maxCauseText keeps an [Overload] within the size limit of its frame.
const maxCauseText = 256

// Overload asks a client to publish less to the partitions that one broker leads ([protocol.FeatureOverload]). Classes
// more urgent than Class are not affected, Class is reduced by ReducePercent, and less urgent classes are reduced to a
// trickle. Class 31 with ReducePercent 0 ends the overload.
type Overload struct {
	Sequence      uint64 // the client ignores a notice with a lower number than the last one
	Class         uint8
	ReducePercent uint8
	ValidMillis   uint32 // the notice expires this long after it arrived
	Cause         string // the resource that is short, for people

	// DefaultClass and MostUrgentClass describe the client's identity, and every notice must set them. DefaultClass is
	// 16 unless the identity has another.
	DefaultClass    uint8
	MostUrgentClass uint8

	Broker protocol.BrokerID // the overloaded leader, if the sender relays to it; 0 means the sender
}

// Append appends the encoded message to dst.
func (m *Overload) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *Overload) Decode(b []byte) error {
	*m = Overload{}
	return decode("Overload", b, m.fields)
}

func (m *Overload) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Sequence)
	mpack.Uint(c, &m.Class)
	mpack.Uint(c, &m.ReducePercent)
	mpack.Uint(c, &m.ValidMillis)
	text(c, &m.Cause, maxCauseText)
	mpack.Uint(c, &m.DefaultClass)
	mpack.Uint(c, &m.MostUrgentClass)
	mpack.Uint(c, &m.Broker)
}
