package raftnet

import (
	"io"
	"net"
	"syscall"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

func TestRelay(t *testing.T) {
	c := newCluster(t, 3)
	one := c.start(c.config(1, 1))
	cfg := c.config(2, 1)
	ended := make(chan protocol.BrokerID, 2)
	cfg.OnRelay = func(from protocol.BrokerID, conn net.Conn) {
		_, _ = io.Copy(conn, conn)
		ended <- from
	}
	two := c.start(cfg)
	three := c.start(c.config(3, 1)) // as a release without relays
	c.waitLinks(one)

	older, err := one.Relay(t.Context(), 2)
	require.NoError(t, err)
	echo := func(conn net.Conn) error {
		if _, err := conn.Write([]byte("hello")); err != nil {
			return err
		}
		_, err := io.ReadFull(conn, make([]byte, 5))
		return err
	}
	require.NoError(t, echo(older))
	newer, err := one.Relay(t.Context(), 2)
	require.NoError(t, err)
	require.NoError(t, echo(newer))
	require.Error(t, echo(older), "one connection in each direction")
	require.Equal(t, protocol.BrokerID(1), recv(t, ended))
	require.NoError(t, newer.Close())
	require.Equal(t, protocol.BrokerID(1), recv(t, ended))

	var refused *Reject
	_, err = one.Relay(t.Context(), 3)
	require.ErrorAs(t, err, &refused)
	require.Equal(t, RejectVersion, refused.Code)
	require.Zero(t, testutil.CollectAndCount(three.met.rejects), "it is not asked")
	_, err = one.Relay(t.Context(), 9)
	require.ErrorIs(t, err, ErrUnknownPeer)

	last, err := one.Relay(t.Context(), 2)
	require.NoError(t, err)
	require.NoError(t, two.Close())
	require.Error(t, echo(last), "it ends with the peer")
	require.NoError(t, last.Close())
}

// A reset shows that the kernel has dropped the connection, instead of keeping it to retransmit.
func TestAClosedRelayDeliversNothingLater(t *testing.T) {
	c := newCluster(t, 2)
	one, cfg, read := c.start(c.config(1, 1)), c.config(2, 1), make(chan error, 2)
	cfg.OnRelay = func(_ protocol.BrokerID, conn net.Conn) {
		read <- nil
		_, err := conn.Read(make([]byte, 1))
		read <- err
	}
	c.start(cfg)
	c.waitLinks(one)
	conn, err := one.Relay(t.Context(), 2)
	require.NoError(t, err)
	require.NoError(t, recv(t, read))
	require.NoError(t, conn.Close())
	require.ErrorIs(t, recv(t, read), syscall.ECONNRESET)
}
