package transport_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/broker/internal/transport/transporttest"
	"github.com/trunkline/trunkline/protocol"
)

// clientsOf returns the configuration of a server that asks for certificates of a new CA, and what makes clients with one.
func clientsOf(t *testing.T) (server *tls.Config, client func(name string, made time.Time) *tls.Config) {
	t.Helper()
	server, anonymous := transporttest.Certificates(t)
	dir := t.TempDir()
	ca, err := pki.EnsureCA(dir)
	require.NoError(t, err)
	clients, err := pki.NewClients(storefs.OS, ca, nil)
	require.NoError(t, err)
	return clients.Ask(server, tls.RequireAndVerifyClientCert), func(name string, made time.Time) *tls.Config {
		files, err := pki.IssueAt(storefs.OS, dir, name, nil, pki.Client, made)
		require.NoError(t, err)
		pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
		require.NoError(t, err)
		c := anonymous.Clone()
		c.Certificates = []tls.Certificate{pair}
		return c
	}
}

// TestRefusedCertificates ends the connections of one client, who is told why, and of nobody else.
func TestRefusedCertificates(t *testing.T) {
	server, client := clientsOf(t)
	var refused atomic.Pointer[string]
	nobody, billing := "", "billing"
	refused.Store(&nobody)
	l := transporttest.Listen(t, transport.Config{TLS: server, CheckClient: func(shown []*x509.Certificate) error {
		if pki.NameOf(shown[0]) == *refused.Load() {
			return errors.New("certificate was revoked")
		}
		return nil
	}})
	echo(t, l)
	one, other := transporttest.Dial(t, l.Addr(), client("billing", time.Now())), transporttest.Dial(t, l.Addr(), client("rating", time.Now()))
	speak(t, one)
	speak(t, other)
	l.Recheck()
	require.Len(t, l.Certificates(), 2)

	ended := func(c *transporttest.Client) {
		t.Helper()
		select {
		case <-c.Context().Done():
		case <-time.After(10 * time.Second):
			t.Fatal("the connection goes on")
		}
		_, err := c.OpenStream()
		var closed *quic.ApplicationError
		require.ErrorAs(t, err, &closed)
		require.Equal(t, quic.ApplicationErrorCode(protocol.CodeUnauthorized), closed.ErrorCode)
		require.Contains(t, closed.ErrorMessage, "revoked")
	}
	refused.Store(&billing)
	l.Recheck()
	ended(one)
	speak(t, other)
	again, err := transporttest.TryDial(l.Addr(), client("billing", time.Now()))
	if err == nil { // the handshake is over before the certificate is judged
		ended(again)
		again.Hangup()
	}
	require.Eventually(t, func() bool { return len(l.Certificates()) == 1 }, 10*time.Second, time.Millisecond)
}

// TestAnExpiredClientIsNamed, for it comes again and again, and stands still.
func TestAnExpiredClientIsNamed(t *testing.T) {
	server, client := clientsOf(t)
	log := make(lines, 10)
	l := transporttest.Listen(t, transport.Config{TLS: server, Log: slog.New(slog.NewTextHandler(log, nil))})
	echo(t, l)
	if c, err := transporttest.TryDial(l.Addr(), client("billing", time.Now().AddDate(-2, 0, 0))); err == nil {
		defer c.Hangup()
	}
	require.Contains(t, <-log, `msg="the certificate of a client has expired: it cannot connect" certificate=billing`)
}

// TestABrokersCertificateIsNoClientsIdentity: where it lets a client in, nobody learns a name from it that rights could be given to.
func TestABrokersCertificateIsNoClientsIdentity(t *testing.T) {
	server, client := clientsOf(t)
	l := transporttest.Listen(t, transport.Config{TLS: server})
	for name, known := range map[string]bool{"billing": true, pki.BrokerName(1): false} {
		transporttest.Dial(t, l.Addr(), client(name, time.Now()))
		c, err := l.Accept(t.Context())
		require.NoError(t, err)
		require.Equal(t, known, len(c.Certificates()) > 0, name)
	}
}
