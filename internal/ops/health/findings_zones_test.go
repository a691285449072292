package health_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
	"github.com/trunkline/trunkline/internal/ops/phrase"
)

func TestZoneWhoseLossCostsAMajority(t *testing.T) {
	diagnose := func(zones ...string) []health.Finding {
		c := healthtest.Healthy()
		for i, zone := range zones {
			c.Brokers[i].Zone = zone
		}
		for i := range c.Topics[0].Partitions {
			c.Topics[0].Partitions[i].Leader = 1
		}
		return c.Diagnose()
	}
	require.Empty(t, diagnose("a", "b", "c"), "leaders in one zone are not unbalanced")
	found := diagnose("a", "b", "b")
	require.Len(t, found, 1)
	require.Equal(t, health.Warning, found[0].Severity)
	require.Contains(t, found[0].Text, `The loss of zone "b" would leave no majority for `+phrase.Metadata+", calls/0")
	require.Equal(t, health.Info, diagnose("a", "a", "a")[0].Severity)
}
