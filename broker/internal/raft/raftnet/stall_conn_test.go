package raftnet

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// steadyPair returns both ends of a connection through small buffers, the first with its limits set.
func steadyPair(t *testing.T, limit time.Duration) (*stallConn, *net.TCPConn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	near, err := net.Dial("tcp", l.Addr().String())
	require.NoError(t, err)
	far, err := l.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = near.Close(), far.Close() })
	require.NoError(t, far.(*net.TCPConn).SetReadBuffer(16<<10))
	s := newStallConn(near)
	require.NoError(t, s.limit(limit, limit))
	return s, far.(*net.TCPConn)
}

// sipped is a connection whose other end takes a little each time that this one waits, and answers when it has all. One that went by its own
// clock would be silent indeed whenever the machine is busy.
type sipped struct {
	net.Conn
	t                   *testing.T
	far                 net.Conn
	all, written, taken int64
}

func (c *sipped) sip() {
	n, err := io.CopyN(io.Discard, c.far, min(128<<10, c.written-c.taken))
	require.NoError(c.t, err)
	c.taken += n
}

func (c *sipped) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if c.written += int64(n); err != nil {
		c.sip()
	}
	return n, err
}

func (c *sipped) Read(b []byte) (int, error) {
	if c.sip(); c.taken == c.all {
		_, err := c.far.Write([]byte{1})
		require.NoError(c.t, errors.Join(err, c.SetReadDeadline(time.Now().Add(soon))))
	}
	return c.Conn.Read(b)
}

// TestSlowIsNotSilent: a write that takes many times the limit ends well while the other end takes a little now and then, and so does
// a read of an answer that only comes behind it.
func TestSlowIsNotSilent(t *testing.T) {
	const limit, bytes = 100 * time.Millisecond, 6 << 20
	s, far := steadyPair(t, limit)
	s.Conn = &sipped{Conn: s.Conn, t: t, far: far, all: bytes}
	began := time.Now()
	_, err := s.Write(make([]byte, bytes))
	require.NoError(t, err)
	_, err = io.ReadFull(s, make([]byte, 1))
	require.NoError(t, err)
	require.Greater(t, time.Since(began), 5*limit)
}

// TestSilenceIsNoticed: who takes nothing, or says nothing, is given up soon after the limit.
func TestSilenceIsNoticed(t *testing.T) {
	const limit = 100 * time.Millisecond
	s, _ := steadyPair(t, limit)
	began := time.Now()
	_, err := s.Read(make([]byte, 1))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	require.GreaterOrEqual(t, time.Since(began), limit)
	_, err = s.Write(make([]byte, 32<<20))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	require.Less(t, time.Since(began), soon/2)
}

// TestABusyPeerIsNotSilent: who writes a snapshot to a slow disk says nothing for as long as that takes.
func TestABusyPeerIsNotSilent(t *testing.T) {
	s, far := steadyPair(t, 50*time.Millisecond)
	looks := 0
	s.busy = func() bool {
		if looks++; looks == 5 {
			_, _ = far.Write([]byte{1})
		}
		return looks < 7
	}
	_, err := io.ReadFull(s, make([]byte, 1))
	require.NoError(t, err)
	_, err = s.Read(make([]byte, 1))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)

	c := newCluster(t, 2)
	bs := c.startAll()
	conn, err := bs[0].tr.GetSnapshotConnection(t.Context(), Target(2))
	require.NoError(t, err)
	defer conn.Close()
	steady := conn.(*snapshotConn).d.conn.(*trackedConn).Conn.(*tls.Conn).NetConn().(*stallConn)
	require.True(t, steady.busy())
	require.NoError(t, bs[1].Close())
	require.Eventually(t, func() bool { return !steady.busy() }, soon, time.Millisecond)
}
