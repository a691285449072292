package health_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
)

func TestPoliciesWithoutAnAuthorAreNamedOnce(t *testing.T) {
	status := client.BrokerStatus{Authorless: []string{"pay/charge", "pay/refund"}, AuthorlessTotal: 3}
	var found []health.Finding
	for _, f := range (&health.Snapshot{Brokers: []client.BrokerStatus{status, status}}).Diagnose() {
		if f.Code == "policies_without_author" {
			found = append(found, f)
		}
	}
	require.Len(t, found, 1)
	require.Equal(t, health.Info, found[0].Severity)
	require.Contains(t, found[0].Text, "pay/charge, pay/refund and 1 more")
	require.Contains(t, found[0].ToDo, "--dead-letter-topic")
}
