package mqtt

// Transport names what carries the packets of a connection.
type Transport string

// The transports.
const (
	TCP       Transport = "tcp"
	TLS       Transport = "tls"
	WebSocket Transport = "websocket"
	QUIC      Transport = "quic"
)

const sharePrefix = "$share/"
