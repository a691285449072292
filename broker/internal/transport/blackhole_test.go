package transport_test

import (
	"io"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/broker/internal/transport/transporttest"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// TestShrinkingMTUClosesConnection uses a client that only pings and receives. It has no detector of its own, like
// those of earlier releases.
func TestShrinkingMTUClosesConnection(t *testing.T) {
	t.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true")
	synctest.Test(t, func(t *testing.T) {
		const size = 100_000
		var network simnet.Network
		network.SetPath(func(_, _ netip.AddrPort, _ int) simnet.Fate { return simnet.Delivered })
		socket := func() net.PacketConn {
			s, err := network.ListenPacket("udp", "127.0.0.1:0")
			require.NoError(t, err)
			return s
		}
		serverTLS, clientTLS := transporttest.Certificates(t)
		l := transporttest.Listen(t, transport.Config{TLS: serverTLS, Socket: socket()})
		// connect returns a function that sends size bytes to a new client.
		connect := func() func() error {
			in := transporttest.DialFrom(t, socket(), l.Addr(), clientTLS).Open(t)
			go wait.Every(t.Context(), 375*time.Millisecond, func() { _ = in.TryWriteAll(make([]byte, protocol.MinPingBytes)) })
			c, err := l.Accept(t.Context())
			require.NoError(t, err)
			out, err := c.AcceptStream(t.Context())
			require.NoError(t, err)
			return func() error {
				time.Sleep(time.Second)
				go func() { _, _ = out.Write(make([]byte, size)) }()
				require.NoError(t, in.SetReadDeadline(time.Now().Add(4*time.Second)))
				_, err := io.ReadFull(in, make([]byte, size))
				return err
			}
		}
		deliver := connect()
		for range 3 {
			require.NoError(t, deliver())
		}

		network.SetPath(func(from, _ netip.AddrPort, size int) simnet.Fate {
			if size > 1232 && from.String() == l.Addr().String() {
				return simnet.Dropped
			}
			return simnet.Delivered
		})
		err := deliver()
		code, _ := transporttest.CloseCode(err)
		require.Equal(t, protocol.CodeHeartbeatLost, code, "the read ended with %v", err)

		deliver = connect()
		for range 10 {
			require.NoError(t, deliver())
		}
	})
}
