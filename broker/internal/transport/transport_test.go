package transport_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/broker/internal/transport/transporttest"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/ports"
	"github.com/trunkline/trunkline/protocol"
)

func TestMain(m *testing.M) {
	if os.Getenv(floorEnv) == "" {
		goleak.VerifyTestMain(m)
	} else if err := dialFloor(os.Args[1], os.Args[2]); err != nil {
		panic(err)
	}
}

// echo serves every stream of every connection by sending back what it reads.
func echo(t *testing.T, l *transport.Listener) {
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	go func() {
		for {
			c, err := l.Accept(ctx)
			if err != nil {
				return
			}
			go func() {
				for {
					s, err := c.AcceptStream(ctx)
					if err != nil {
						return
					}
					go func() {
						defer s.Release()
						_, _ = io.Copy(s, s)
						_ = s.Close()
					}()
				}
			}()
		}
	}()
}

func speak(t *testing.T, c *transporttest.Client) {
	t.Helper()
	s := c.Open(t)
	require.NoError(t, s.SetDeadline(time.Now().Add(10*time.Second)))
	_, err := s.Write([]byte("hello"))
	require.NoError(t, err)
	require.NoError(t, s.Close())
	b, err := io.ReadAll(s)
	require.NoError(t, err)
	require.Equal(t, "hello", string(b))
}

func TestStreams(t *testing.T) {
	server, client := transporttest.Certificates(t)
	l := transporttest.Listen(t, transport.Config{
		TLS: server, MaxStreams: 4, Registerer: prometheus.NewPedanticRegistry(),
	})
	echo(t, l)
	c := transporttest.Dial(t, l.Addr(), client)
	for range 20 { // more than may be open at once
		speak(t, c)
	}
}

// comeAndGo is a stranger who connects and leaves.
func comeAndGo(l *transport.Listener, conf *tls.Config) error {
	c, err := transporttest.TryDial(l.Addr(), conf)
	if err == nil {
		c.Hangup()
	}
	return err
}

// lines receives what is logged.
type lines chan string

func (l lines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func slots(limit int) budget.Demand {
	return budget.Demand{new(budget.SlotTable).NewSlots("connections", "connections", limit)}
}

func TestARevokedLeaseClosesItsConnection(t *testing.T) {
	server, client := transporttest.Certificates(t)
	log := make(lines, 1)
	l := transporttest.Listen(t, transport.Config{TLS: server, QUICSlots: slots(2), Log: slog.New(slog.NewTextHandler(log, nil))})
	var conns []transport.Conn
	for _, account := range []string{"acme", "acme", "bolt"} {
		transporttest.Dial(t, l.Addr(), client)
		c, err := l.Accept(t.Context())
		require.NoError(t, err)
		require.NoError(t, transport.LeaseOf(c).Assign(budget.Owner{Account: account}))
		conns = append(conns, c)
	}
	<-conns[1].Context().Done()
	require.NoError(t, conns[0].Context().Err())
	require.Contains(t, <-log, "reason=full")
}

// TestHandshakesWithoutATokenAreRateLimited: they wait for their turn, and those who were connected before do not wait for them.
func TestHandshakesWithoutATokenAreRateLimited(t *testing.T) {
	server, client := transporttest.Certificates(t)
	l := transporttest.Listen(t, transport.Config{TLS: server, HandshakesPerSecond: 1})
	echo(t, l)
	tokens := quic.NewLRUTokenStore(1, 4)
	first, err := transporttest.TryDialKnown(l.Addr(), client, tokens)
	require.NoError(t, err)
	speak(t, first) // a token comes with the end of the handshake, before an answer
	first.Hangup()
	began := time.Now()
	const crowd = 3
	came := make(chan error, crowd)
	for range crowd {
		go func() { came <- comeAndGo(l, client) }()
	}
	again, err := transporttest.TryDialKnown(l.Addr(), client, tokens)
	require.NoError(t, err, "no stranger")
	speak(t, again)
	again.Hangup()
	known := time.Since(began)
	for range crowd {
		require.NoError(t, <-came)
	}
	require.Greater(t, time.Since(began), time.Duration(crowd-1)*time.Second)
	require.Less(t, known, time.Since(began))
}

// TestForgedAddressesKeepNobodyOut: who never answers gets half of the places, and a stranger who does the rest.
func TestForgedAddressesKeepNobodyOut(t *testing.T) {
	server, client := transporttest.Certificates(t)
	l := transporttest.Listen(t, transport.Config{TLS: server, QUICSlots: slots(20)})
	echo(t, l)
	for range 30 {
		transporttest.Knock(t, l.Addr(), client)
	}
	c := transporttest.Dial(t, l.Addr(), client)
	speak(t, c)
}

// TestAClientThatLeavesIsForgotten soon after its turn, however long others may wait for theirs.
func TestAClientThatLeavesIsForgotten(t *testing.T) {
	server, client := transporttest.Certificates(t)
	metrics := prometheus.NewRegistry()
	l := transporttest.Listen(t, transport.Config{
		TLS: server, HandshakeTimeout: 50 * time.Millisecond, HandshakesPerSecond: 4, Registerer: metrics,
	})
	echo(t, l)
	for range 8 { // the last ones wait for their turns
		transporttest.Knock(t, l.Addr(), client)
	}
	none := "# HELP trunkline_transport_connections Connections of clients, handshakes included.\n" +
		"# TYPE trunkline_transport_connections gauge\ntrunkline_transport_connections 0\n"
	require.Eventually(t, func() bool {
		return testutil.GatherAndCompare(metrics, strings.NewReader(none), "trunkline_transport_connections") == nil
	}, 5*time.Second, 10*time.Millisecond)
}

func TestApplicationProtocol(t *testing.T) {
	server, client := transporttest.Certificates(t)
	per := server.Clone()
	server.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return per, nil }
	l := transporttest.Listen(t, transport.Config{TLS: server})
	echo(t, l)
	speak(t, transporttest.Dial(t, l.Addr(), client))
	other := client.Clone()
	other.NextProtos = []string{"trunkline/2"}
	_, err := transporttest.TryDial(l.Addr(), other)
	require.True(t, transporttest.IsTLS(err), "%v", err)
}

func TestRestartResetsLostConnections(t *testing.T) {
	server, client := transporttest.Certificates(t)
	addrs, err := ports.Reserve(t.TempDir(), 1)
	require.NoError(t, err)
	key := transport.Key{1, 2, 3}
	cfg := transport.Config{Listen: addrs[0].String(), TLS: server, ResetKey: &key, TokenKey: &key}
	l := transporttest.Listen(t, cfg)
	echo(t, l)
	c := transporttest.Dial(t, l.Addr(), client)
	speak(t, c)
	s := c.Open(t)
	require.NoError(t, s.SetReadDeadline(time.Now().Add(5*time.Second)))
	require.NoError(t, l.Close()) // without closing the connection: as a crash would
	require.NoError(t, l.Close())
	_, err = l.Accept(t.Context())
	require.ErrorIs(t, err, transport.ErrClosed)
	transporttest.Listen(t, cfg)
	// Any packet of the client can provoke the reset, even from the closing listener, so the write may already fail with it.
	if _, err = s.Write(make([]byte, protocol.MinPingBytes)); err == nil {
		_, err = io.ReadAll(s)
	}
	require.True(t, transporttest.IsStatelessReset(err), "%v", err)
}

// Streams that nobody reads must leave room for the others.
func TestStalledStreamsDoNotStallOthers(t *testing.T) {
	const window = 256 << 10
	server, client := transporttest.Certificates(t)
	l := transporttest.Listen(t, transport.Config{TLS: server, StreamWindow: window})
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	c := transporttest.Dial(t, l.Addr(), client)
	sc, err := l.Accept(ctx)
	require.NoError(t, err)
	for range 12 {
		s := c.Open(t)
		_, err := s.Write(make([]byte, window)) // stays unread
		require.NoError(t, err)
		_, err = sc.AcceptStream(ctx)
		require.NoError(t, err)
		require.NoError(t, s.SetWriteDeadline(time.Now().Add(time.Millisecond)))
		_, err = s.Write(make([]byte, 8<<20))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	}
	go func() {
		s, err := sc.AcceptStream(ctx)
		if err == nil {
			_, _ = io.Copy(s, s)
			_ = s.Close()
		}
	}()
	speak(t, c)
}

func TestClosePassesTheCode(t *testing.T) {
	server, client := transporttest.Certificates(t)
	l := transporttest.Listen(t, transport.Config{TLS: server})
	c := transporttest.Dial(t, l.Addr(), client)
	sc, err := l.Accept(t.Context())
	require.NoError(t, err)
	require.NoError(t, sc.Close(protocol.CodeHeartbeatLost, "silent"))
	<-c.Context().Done()
	code, ok := transporttest.CloseCode(context.Cause(c.Context()))
	require.True(t, ok)
	require.Equal(t, protocol.CodeHeartbeatLost, code)
}

func TestBadConfigs(t *testing.T) {
	server, _ := transporttest.Certificates(t)
	for _, cfg := range []transport.Config{
		{Listen: "127.0.0.1:0"},
		{Listen: "nowhere:http:s", TLS: server},
		{Listen: "127.0.0.1:0", TLS: server, MaxStreams: -1},
		{Listen: "127.0.0.1:0", TLS: server, StreamWindow: 1},
		{Listen: "127.0.0.1:0", TLS: server, StreamWindow: 1 << 20, ConnWindow: 4 << 20},
		{Listen: "127.0.0.1:0", TLS: server, ConnWindow: 16 << 20, ConnWindowNow: 32 << 20},
	} {
		_, err := transport.Listen(cfg)
		require.Error(t, err)
	}
}

// TestMistrustIsCounted: a client that does not know the broker's authority says so with an alert, and comes again and again.
func TestMistrustIsCounted(t *testing.T) {
	server, client := transporttest.Certificates(t)
	metrics, told := prometheus.NewRegistry(), make(chan struct{}, 1)
	l := transporttest.Listen(t, transport.Config{TLS: server, Registerer: metrics, OnMistrust: func() { told <- struct{}{} }})
	echo(t, l)
	require.NoError(t, comeAndGo(l, client))
	other := client.Clone()
	other.RootCAs = x509.NewCertPool()
	require.True(t, transporttest.IsTLS(comeAndGo(l, other)))
	<-told
	require.NoError(t, testutil.GatherAndCompare(metrics, strings.NewReader(
		"# HELP trunkline_transport_mistrusted_handshakes_total Handshakes that ended over a certificate, by whose it was: broker or client.\n"+
			"# TYPE trunkline_transport_mistrusted_handshakes_total counter\n"+
			"trunkline_transport_mistrusted_handshakes_total{certificate=\"broker\"} 1\n"), "trunkline_transport_mistrusted_handshakes_total"))
}

func TestCloseRefusesConnectionsThatWereNotAccepted(t *testing.T) {
	server, client := transporttest.Certificates(t)
	l := transporttest.Listen(t, transport.Config{TLS: server})
	s := transporttest.Dial(t, l.Addr(), client).Open(t)
	require.NoError(t, s.SetDeadline(time.Now().Add(10*time.Second)))
	require.NoError(t, l.Close())
	_, err := s.Read(make([]byte, 1))
	require.ErrorContains(t, err, "(remote)", "the client is told, and does not time out")
}
