package mux

import (
	"io"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPeerClosed(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = l.Close() }()
	peer, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	require.NoError(t, err)
	c, err := l.Accept()
	require.NoError(t, err)
	defer func() { _ = c.Close() }()
	s := NewSocket(c)
	require.False(t, s.PeerClosed())

	_, err = peer.Write([]byte("hello"))
	require.NoError(t, err)
	require.NoError(t, peer.Close())
	require.False(t, s.PeerClosed(), "data remains")
	data, err := io.ReadAll(s)
	require.NoError(t, err)
	require.Equal(t, "hello", string(data))
	require.True(t, s.PeerClosed())
}
