package transport_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/broker/internal/transport/transporttest"
	"github.com/trunkline/trunkline/internal/simnet"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/mux"
)

const (
	tcpAddr                  = "127.0.0.1:7400"
	alertBusy tls.AlertError = 80
)

// tcpSite is a listener on a simulated network.
type tcpSite struct {
	*testing.T
	network  simnet.Network
	listener *transport.Listener
	client   *tls.Config
}

// overTCP runs a test in simulated time. The listener's TLS configuration may be changed by secure, which may be nil.
func overTCP(t *testing.T, cfg transport.Config, secure func(server, client *tls.Config), test func(*tcpSite)) {
	synctest.Test(t, func(t *testing.T) {
		s := &tcpSite{T: t}
		cfg.TLS, s.client = transporttest.Certificates(t)
		s.client.NextProtos = []string{protocol.ALPN}
		if secure != nil {
			secure(cfg.TLS, s.client)
		}
		cfg.Network, cfg.Listen = &s.network, tcpAddr
		cfg.TCP = true
		s.listener = transporttest.Listen(t, cfg)
		test(s)
	})
}

func (s *tcpSite) connect() net.Conn {
	c, err := s.network.DialContext(s.Context(), "tcp", tcpAddr)
	require.NoError(s, err)
	s.Cleanup(func() { _ = c.Close() })
	return c
}

func (s *tcpSite) dial() (*mux.Session, error) {
	c := tls.Client(mux.NewSocket(s.connect()), s.client)
	if err := c.HandshakeContext(s.Context()); err != nil {
		return nil, err
	}
	session := mux.Client(c, mux.Config{MaxStreams: 1})
	s.Cleanup(func() {
		session.Abort()
		session.Wait()
	})
	return session, nil
}

func requireBusy(t *testing.T, err error) {
	t.Helper()
	alert, _ := mux.RemoteAlert(err)
	require.Equal(t, alertBusy, alert, "%v", err)
}

func TestASilentTCPClientLosesItsPlace(t *testing.T) {
	overTCP(t, transport.Config{TCPSlots: slots(1)}, nil, func(s *tcpSite) {
		silent := s.connect()
		for range 50 {
			defer s.connect().Close()
		}
		_, err := s.dial()
		require.NoError(s, err)
		began := time.Now()
		_, err = silent.Read(make([]byte, 1))
		require.ErrorIs(s, err, io.EOF)
		require.Zero(s, time.Since(began), "it has made room")
		_, err = s.connect().Read(make([]byte, 1))
		require.ErrorIs(s, err, io.EOF)
		require.LessOrEqual(s, time.Since(began), 7*time.Second, "the handshake has a timeout")
	})
}

func TestTCPHandshakesArePaced(t *testing.T) {
	overTCP(t, transport.Config{HandshakesPerSecond: 1}, nil, func(s *tcpSite) {
		const crowd = 10
		results := make(chan error, crowd)
		for range crowd {
			go func() {
				_, err := s.dial()
				results <- err
			}()
		}
		began, served := time.Now(), 0
		for range crowd {
			if err := <-results; err == nil {
				served++
			} else {
				requireBusy(s.T, err)
			}
		}
		require.InDelta(s, 4.5, served, 0.5)
		require.Less(s, time.Since(began), 5*time.Second, "the others are refused before they give up")
	})
}

func TestAnUnknownTCPClientGetsLittleMemory(t *testing.T) {
	overTCP(t, transport.Config{}, nil, func(s *tcpSite) {
		session, err := s.dial()
		require.NoError(s, err)
		c, err := s.listener.Accept(s.Context())
		require.NoError(s, err)
		const streams = 16
		var written atomic.Int32
		go func() {
			for range streams {
				if st, err := session.Open(s.Context()); err == nil {
					_, _ = st.Write(make([]byte, mux.InitialWindow))
					written.Add(1)
				}
			}
		}()
		time.Sleep(time.Second)
		require.Less(s, written.Load(), int32(streams/2))
		c.Authenticated()
		time.Sleep(time.Second)
		require.EqualValues(s, streams, written.Load())
	})
}

func TestCertificatesOverTCP(t *testing.T) {
	var revoked atomic.Bool
	var refused atomic.Int32
	cfg := transport.Config{
		OnRefused: func(net.Addr, error) { refused.Add(1) },
		CheckClient: func([]*x509.Certificate) error {
			if revoked.Load() {
				return errors.New("revoked")
			}
			return nil
		},
	}
	mutual := func(server, client *tls.Config) {
		server.ClientAuth, server.ClientCAs, client.Certificates = tls.RequireAndVerifyClientCert, client.RootCAs, server.Certificates
	}
	overTCP(t, cfg, mutual, func(s *tcpSite) {
		session, err := s.dial()
		require.NoError(s, err)
		c, err := s.listener.Accept(s.Context())
		require.NoError(s, err)
		require.Len(s, c.Certificates(), 1)
		require.Len(s, s.listener.Certificates(), 1)
		revoked.Store(true)
		s.listener.Recheck()
		_, err = session.Accept(s.Context())
		require.Equal(s, &mux.CloseError{Code: protocol.CodeUnauthorized, Reason: "revoked", Remote: true}, err)

		s.client.Certificates = nil
		session, err = s.dial()
		require.NoError(s, err)
		_, err = session.Accept(s.Context())
		require.ErrorIs(s, err, tls.AlertError(116))
		require.EqualValues(s, 2, refused.Load())
	})
}

// lateConn delays every write.
type lateConn struct {
	net.Conn
	by time.Duration
}

func (c lateConn) Write(b []byte) (int, error) {
	time.Sleep(c.by)
	return c.Conn.Write(b)
}

func TestASlowPathExcusesSilenceOverTCP(t *testing.T) {
	for roundTrip, excused := range map[time.Duration]bool{10 * time.Millisecond: false, 800 * time.Millisecond: true} {
		overTCP(t, transport.Config{}, nil, func(s *tcpSite) {
			secure := tls.Client(lateConn{s.connect(), roundTrip}, s.client)
			require.NoError(s, secure.HandshakeContext(s.Context()))
			session := mux.Client(secure, mux.Config{MaxStreams: 1})
			defer session.Wait()
			defer session.Abort()
			c, err := s.listener.Accept(s.Context())
			require.NoError(s, err)
			time.Sleep(5 * time.Second)
			before := c.Received()
			time.Sleep(2 * time.Second)
			require.Equal(s, excused, c.Received() != before, "round trip of %v", roundTrip)
			time.Sleep(30 * time.Second)
			before = c.Received()
			require.Equal(s, before, c.Received(), "the excuse ends")
		})
	}
}
