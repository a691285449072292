package proxyprotocol

import (
	"cmp"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/simnet"
)

const (
	proxy, stranger = "127.0.1.1", "127.0.2.1"

	v1 = "PROXY TCP4 192.0.2.7 192.0.2.1 5000 1883\r\n"
	v2 = "\r\n\r\n\x00\r\nQUIT\n"
)

// simulate gives a test the connections of a listener with four slots, and a function that sends a text byte by byte.
func simulate(t *testing.T, test func(t *testing.T, accepted chan net.Conn, send func(from, text string) net.Conn)) {
	synctest.Test(t, func(t *testing.T) {
		var network simnet.Network
		port, err := network.Listen("tcp", "127.0.0.1:100")
		require.NoError(t, err)
		slots := new(budget.SlotTable).NewSlots("sockets", "connections", 4)
		l := Config{[]netip.Prefix{netip.MustParsePrefix("127.0.1.0/24")}, budget.Demand{slots}, slog.New(slog.DiscardHandler)}.Wrap(port)
		accepted := make(chan net.Conn, 10)
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				accepted <- c
			}
		}()
		test(t, accepted, func(from, text string) net.Conn {
			c, err := network.Process(netip.MustParseAddr(from)).DialContext(t.Context(), "tcp", "127.0.0.1:100")
			require.NoError(t, err)
			t.Cleanup(func() { c.Close() })
			for _, b := range []byte(text) {
				c.Write([]byte{b})
				synctest.Wait()
			}
			return c
		})
		require.NoError(t, l.Close())
		require.Zero(t, slots.Usage().Used)
	})
}

func TestHeaders(t *testing.T) {
	simulate(t, func(t *testing.T, accepted chan net.Conn, send func(from, text string) net.Conn) {
		for _, c := range []struct{ from, header, source string }{
			{proxy, v1, "192.0.2.7:5000"},
			{proxy, "PROXY TCP6 2001:db8::7 2001:db8::1 5000 1883\r\n", "[2001:db8::7]:5000"},
			{proxy, "PROXY UNKNOWN\r\n", ""},
			{proxy, v2 + "\x21\x11\x00\x10\xc0\x00\x02\x07\xc0\x00\x02\x01\x13\x88\x07\x5b\x04\x00\x01\x00", "192.0.2.7:5000"},
			{proxy, v2 + "\x20\x00\x00\x00", ""},
			{stranger, "", ""},
		} {
			const payload = "PROXY TCP4 192.0.2.66 192.0.2.1 1 1\r\n" // only a proxy's first header counts
			client := send(c.from, c.header+payload)
			client.Close()
			conn := <-accepted
			time.Sleep(2 * headerTimeout)
			require.Equal(t, cmp.Or(c.source, client.LocalAddr().String()), conn.RemoteAddr().String())
			rest, err := io.ReadAll(conn)
			require.NoError(t, err)
			require.Equal(t, payload, string(rest))
			conn.Close()
		}
	})
}

func TestAProxyMustSendAValidHeader(t *testing.T) {
	simulate(t, func(t *testing.T, accepted chan net.Conn, send func(from, text string) net.Conn) {
		for _, text := range []string{
			"", "PRO", "GET / HTTP/1.1\r\n", "PROXY TCP4 a b 1 2\r\n", "PROXY " + strings.Repeat("x", 200), v2 + "\x21\x11\xff\xff", v2 + "\x21\x11\x00\x00",
		} {
			_, err := send(proxy, text).Read(make([]byte, 1))
			require.Error(t, err, text)
			require.Empty(t, accepted, text)
		}
	})
}

func TestSilentPeersHoldUpNobody(t *testing.T) {
	simulate(t, func(t *testing.T, accepted chan net.Conn, send func(from, text string) net.Conn) {
		began := time.Now()
		for range 6 {
			send(proxy, "")
		}
		send(proxy, v1)
		conn := <-accepted
		defer conn.Close()
		require.Equal(t, "192.0.2.7:5000", conn.RemoteAddr().String())
		require.Less(t, time.Since(began), headerTimeout)
	})
}
