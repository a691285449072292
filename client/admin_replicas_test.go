package client_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

// TestVerifyNamesAnEarlierRelease: the fake brokers do not know the request, like those of that release.
func TestVerifyNamesAnEarlierRelease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, c, _ := filled(t, 1, 1)
		_, err := c.Admin().VerifyReplicas(within(t), "")
		require.ErrorIs(t, err, &protocol.Error{Code: protocol.CodeUnsupported})
		require.ErrorContains(t, err, "earlier release")
	})
}
