package conn

// Transport selects the transport of a connection.
type Transport uint8

// The transports.
const (
	Auto Transport = iota // QUIC, or TCP if QUIC does not get through
	QUIC
	TCP
)

// Transport returns QUIC or TCP.
func (c *Conn) Transport() Transport { return c.transport }

// String returns the name of a valid transport.
func (t Transport) String() string { return [...]string{"auto", "quic", "tcp"}[t] }

// Protocols names what a firewall must let through for a valid transport.
func (t Transport) Protocols() string { return [...]string{"UDP or TCP", "UDP", "TCP"}[t] }
