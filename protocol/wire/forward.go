package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// Forward has a request answered by another broker than the one that the client is connected to (protocol.FeatureRelay).
type Forward struct {
	Broker  protocol.BrokerID
	Request []byte // an encoded Request, which the broker that relays need not know
}

// Append appends the encoded message to dst.
func (m *Forward) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode replaces m by the message in b.
func (m *Forward) Decode(b []byte) error {
	*m = Forward{}
	return decode("Forward", b, m.fields)
}

func (m *Forward) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Broker)
	c.Bytes(&m.Request)
}
