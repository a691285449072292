package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// Forward asks the connected broker to relay a request to another broker ([protocol.FeatureRelay]).
type Forward struct {
	Broker  protocol.BrokerID
	Request []byte // an encoded Request, which the relaying broker need not understand
}

// Append appends the encoded message to dst.
func (m *Forward) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode decodes b into m, replacing its contents.
func (m *Forward) Decode(b []byte) error {
	*m = Forward{}
	return decode("Forward", b, m.fields)
}

func (m *Forward) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Broker)
	c.Bytes(&m.Request)
}
