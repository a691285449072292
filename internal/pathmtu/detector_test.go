package pathmtu_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/pathmtu"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol/udp"
)

// traffic is a sender that writes size bytes after every pause.
type traffic struct {
	size  int
	pause time.Duration
}

func (tr traffic) String() string { return fmt.Sprintf("%d bytes every %v", tr.size, tr.pause) }

// link is a QUIC connection with a Detector at the sender. The receiver pings, and the sender answers.
type link struct {
	network  simnet.Network
	sender   *quic.Conn
	from     netip.AddrPort // the sender's address
	detected chan struct{}
	wg       sync.WaitGroup
}

// newLink returns a link whose path MTU discovery has finished.
func newLink(t *testing.T) *link {
	t.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true")
	l := &link{detected: make(chan struct{})}
	l.network.SetPath(func(_, _ netip.AddrPort, _ int) simnet.Fate { return simnet.Delivered })
	t.Cleanup(l.wg.Wait)
	transport := func() *quic.Transport {
		socket, err := l.network.ListenPacket("udp", "127.0.0.1:0")
		require.NoError(t, err)
		tr := &quic.Transport{Conn: socket}
		t.Cleanup(func() { _, _ = tr.Close(), socket.Close() })
		return tr
	}
	serverTLS, clientTLS := certificates(t)
	config := &quic.Config{InitialPacketSize: udp.FirstPacket}
	listener, err := transport().Listen(serverTLS, config)
	require.NoError(t, err)
	receiver, err := transport().Dial(t.Context(), listener.Addr(), clientTLS, config)
	require.NoError(t, err)
	l.sender, err = listener.Accept(t.Context())
	require.NoError(t, err)
	l.from = netip.MustParseAddrPort(listener.Addr().String())

	pings, err := receiver.OpenStream()
	require.NoError(t, err)
	l.wg.Go(func() {
		wait.Every(t.Context(), 375*time.Millisecond, func() { _ = pings.TryWriteAll(make([]byte, 40)) })
	})
	l.wg.Go(func() {
		if s, err := l.sender.AcceptStream(t.Context()); err == nil {
			_, _ = io.Copy(s, s)
		}
	})
	l.wg.Go(func() {
		if s, err := receiver.AcceptStream(t.Context()); err == nil {
			_, _ = io.Copy(io.Discard, s)
		}
	})
	d := &pathmtu.Detector{Stats: l.sender.ConnectionStats, Done: l.sender.Context().Done(), OnBlackHole: func() { close(l.detected) }}
	l.wg.Go(func() { wait.Every(t.Context(), pathmtu.CheckInterval, d.Check) })
	time.Sleep(5 * time.Second)
	return l
}

func certificates(t *testing.T) (server, client *tls.Config) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{DNSNames: []string{"localhost"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	leaf, err := x509.ParseCertificate(der)
	require.NoError(t, err)
	roots := x509.NewCertPool()
	roots.AddCert(leaf)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}, NextProtos: []string{"test"}},
		&tls.Config{RootCAs: roots, ServerName: "localhost", NextProtos: []string{"test"}}
}

// send starts the traffic.
func (l *link) send(ctx context.Context, tr traffic) {
	l.wg.Go(func() {
		s, err := l.sender.OpenStream()
		for b := make([]byte, tr.size); err == nil; {
			if _, err = s.Write(b); !wait.For(ctx, tr.pause) {
				return
			}
		}
	})
}

// detectsWithin reports whether the Detector finds a black hole before the limit.
func (l *link) detectsWithin(limit time.Duration) bool {
	select {
	case <-l.detected:
		return true
	case <-time.After(limit):
		return false
	}
}

func TestDetectsBlackHole(t *testing.T) {
	for _, tr := range []traffic{
		{2000, time.Hour}, {3000, time.Hour}, {20_000, time.Hour}, {200_000, time.Hour}, {2000, time.Second}, {2000, 10 * time.Millisecond},
	} {
		t.Run(tr.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLink(t)
				l.network.SetPath(func(from, _ netip.AddrPort, size int) simnet.Fate {
					if from == l.from && size > 1232 {
						return simnet.Dropped
					}
					return simnet.Delivered
				})
				l.send(t.Context(), tr)
				require.True(t, l.detectsWithin(8*time.Second))
			})
		})
	}
}

// TestToleratesLossOfAnySize drops every fifth packet in each direction.
func TestToleratesLossOfAnySize(t *testing.T) {
	for _, tr := range []traffic{{2000, 300 * time.Millisecond}, {2000, 20 * time.Millisecond}, {20_000, 200 * time.Millisecond}} {
		t.Run(tr.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLink(t)
				sent := map[netip.AddrPort]int{}
				l.network.SetPath(func(from, _ netip.AddrPort, _ int) simnet.Fate {
					if sent[from]++; sent[from]%5 == 0 {
						return simnet.Dropped
					}
					return simnet.Delivered
				})
				l.send(t.Context(), tr)
				require.False(t, l.detectsWithin(10*time.Second))
				require.NotZero(t, l.sender.ConnectionStats().PacketsLost)
			})
		})
	}
}

// TestLeavesSilentPeersAlone checks that an outage is left to the heartbeats, which allow a slow peer much more time.
func TestLeavesSilentPeersAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLink(t)
		l.network.SetPath(func(_, _ netip.AddrPort, _ int) simnet.Fate { return simnet.Dropped })
		l.send(t.Context(), traffic{20_000, time.Hour})
		require.False(t, l.detectsWithin(20*time.Second))
	})
}
