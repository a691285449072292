package simnet_test

import (
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/simnet"
)

// connectedPair returns a listening socket and one that is connected to it.
func connectedPair(t *testing.T, n *simnet.Network) (net.PacketConn, net.Conn) {
	server, err := n.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	client, err := n.DialContext(t.Context(), "udp", server.LocalAddr().String())
	require.NoError(t, err)
	return server, client
}

func TestPacketsArriveLaterAndInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, client := connectedPair(t, new(simnet.Network))
		go func() {
			for i := range byte(100) {
				_, _ = client.Write([]byte{i})
				time.Sleep(time.Microsecond)
			}
		}()
		began, buf := time.Now(), make([]byte, 8)
		for i := range byte(100) {
			n, from, err := server.ReadFrom(buf)
			require.NoError(t, err)
			require.Equal(t, []byte{i}, buf[:n])
			require.Equal(t, client.LocalAddr(), from)
			require.Positive(t, time.Since(began))
		}
	})
}

func TestClosedPortRefusesPacketsAndCanBeReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var n simnet.Network
		server, client := connectedPair(t, &n)
		_, err := n.ListenPacket("udp", server.LocalAddr().String())
		require.ErrorIs(t, err, syscall.EADDRINUSE)
		require.NoError(t, server.Close())
		_, err = client.Write(nil)
		require.NoError(t, err)
		_, err = client.Read(nil)
		require.ErrorIs(t, err, syscall.ECONNREFUSED)
		_, err = n.ListenPacket("udp", server.LocalAddr().String())
		require.NoError(t, err)
	})
}

func TestDeadlineAndCloseEndABlockedRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, client := connectedPair(t, new(simnet.Network))
		deadline := time.Now().Add(time.Minute)
		time.AfterFunc(time.Second, func() { _ = client.SetReadDeadline(deadline) })
		_, err := client.Read(nil)
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.Zero(t, time.Until(deadline))

		require.NoError(t, client.SetReadDeadline(time.Time{}))
		time.AfterFunc(time.Second, func() { _ = client.Close() })
		_, err = client.Read(nil)
		require.ErrorIs(t, err, net.ErrClosed)
	})
}
