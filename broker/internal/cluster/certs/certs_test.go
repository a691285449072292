package certs

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
	"github.com/trunkline/trunkline/protocol"
)

func TestSeparationWaitsForADayOfNamedCertificates(t *testing.T) {
	dir := t.TempDir()
	_, err := pki.EnsureCA(dir)
	require.NoError(t, err)
	cert := func(name string) *x509.Certificate {
		files, err := pki.Issue(dir, name, []string{"localhost"}, pki.Peer)
		require.NoError(t, err)
		pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
		require.NoError(t, err)
		return pair.Leaf
	}
	own, two, unnamed := cert(pki.BrokerName(1)), cert(pki.BrokerName(2)), cert("b2")
	peers, now := []protocol.BrokerID{2}, time.Now()
	var s peerCertificates
	later := func(d time.Duration) bool { now = now.Add(d); return s.allNamed(own, peers, now) }
	require.False(t, later(0))
	require.False(t, later(2*separateAfter), "broker 2 has not been asked")
	s.add(2, unnamed)
	require.False(t, later(0))
	require.False(t, later(2*separateAfter))
	s.add(2, two)
	require.False(t, later(0))
	require.False(t, later(separateAfter/2))
	s.add(2, unnamed)
	require.False(t, later(separateAfter/2), "somebody went back")
	s.add(2, two)
	require.False(t, later(0))
	require.True(t, later(separateAfter))
	require.False(t, s.allNamed(unnamed, peers, now))
	require.False(t, (&peerCertificates{}).allNamed(unnamed, nil, now))
}

// Warnings begin 30 days before the expiry.
func TestExpiryIsLoggedOnceADay(t *testing.T) {
	var log strings.Builder
	l := expiryLog{log: slog.New(slog.NewTextHandler(&log, nil)), logged: map[string]time.Time{}}
	now := time.Now()
	all := []pki.Expiry{
		{Role: pki.RoleBroker, Name: "b1", Ends: now.Add(29 * 24 * time.Hour)}, {Role: pki.RoleCA, Name: "ca", Ends: now.Add(31 * 24 * time.Hour)},
		{Role: pki.RoleClientCA, Name: "clients", Ends: now.Add(-time.Hour)},
		{Role: pki.RoleClient, Name: "billing", Ends: now.Add(time.Hour)}, {Role: pki.RoleClient, Name: "rating", Ends: now.Add(2 * time.Hour)},
	}
	for range 3 {
		l.warn(all, now)
	}
	require.Equal(t, 1, strings.Count(log.String(), "the certificate of this broker expires soon"))
	require.Equal(t, 1, strings.Count(log.String(), "level=ERROR msg=\"the CA of the clients' certificates has expired"))
	require.Equal(t, 1, strings.Count(log.String(), `certificates of clients expire soon" count=2 first="[billing rating]"`))
	require.Equal(t, 3, strings.Count(log.String(), "\n"), log.String())
	for what := range l.logged {
		l.logged[what] = l.logged[what].Add(-warnInterval)
	}
	l.warn(all, now)
	require.Equal(t, 6, strings.Count(log.String(), "\n"))
}
