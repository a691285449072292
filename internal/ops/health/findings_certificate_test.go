package health

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestShortLivedCertificateIsHealthyUntilItsRenewalIsOverdue(t *testing.T) {
	b := &client.BrokerStatus{CertificateEnds: time.Now().Add(24 * time.Hour), CertificateWarnFrom: time.Now().Add(time.Hour)}
	require.Empty(t, certificate(b))
	b.CertificateWarnFrom = time.Now().Add(-time.Hour)
	require.Len(t, certificate(b), 1)
}
