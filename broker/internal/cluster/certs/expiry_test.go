package certs

import (
	"crypto/x509"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/auth/pki"
)

func TestWarningPeriodFollowsTheLifetime(t *testing.T) {
	const day = 24 * time.Hour
	end := time.Unix(2e9, 0)
	for lifetime, lead := range map[time.Duration]time.Duration{time.Hour: 15 * time.Minute, 8 * day: 2 * day, 365 * day: 30 * day} {
		all := []pki.Expiry{pki.ExpiryOf(pki.RoleClient, &x509.Certificate{NotBefore: end.Add(-lifetime), NotAfter: end})}
		require.Empty(t, expiringSoon(all, end.Add(-lead-time.Second)), lifetime)
		require.Len(t, expiringSoon(all, end.Add(-lead)), 1, lifetime)
	}
}
