package sockets

import (
	"context"
	"net"
)

// InProcessOption returns the client.Option for a client inside a broker. That client connects through dial, without
// TLS, and the broker relays what is meant for others. The client dials another broker only if that relay fails. Package
// client sets this variable like [ClientOption].
var InProcessOption func(dial func(context.Context) (net.Conn, error)) any

// LocalCertificateName is the common name of the client certificate in a broker's data directory. Only that broker
// accepts it, so a client that has it dials no other. The name itself grants nothing.
const LocalCertificateName = "Trunkline local context"
