package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
)

// In nats-server#8323 and litestream#1515, copying stopped unnoticed.
func TestArchiveFindings(t *testing.T) {
	type status = client.ArchiveStatus
	for _, c := range []struct {
		first, second *status
		want          string
	}{
		{nil, nil, "^$"},
		{&status{Lag: time.Second, Error: "timeout", ErrorFor: time.Second}, &status{}, "^$"},
		{&status{Error: "timeout"}, &status{Lag: time.Minute}, "^archive_behind .*1m0s.*timeout"},
		{&status{Lag: time.Hour, MissingBases: 2}, &status{}, "^archive_behind .*2 snapshots"},
		{&status{Error: "denied", ErrorFor: time.Minute}, &status{}, "^archive_failing .*denied"},
		{&status{Foreign: true, Error: "not ours", Lag: time.Hour}, &status{}, "^archive_foreign .*not ours.$"},
		{&status{URL: "s3://a"}, nil, "^archive_mismatch .*none on broker 2; s3://a .* on broker 1"},
		{&status{Excluded: []string{"logs"}}, &status{}, "^archive_incomplete .*logs"},
		{&status{Standbys: []client.StandbyStatus{{Broker: 1}, {Broker: 2, Silent: true}, {Broker: 3, Lag: time.Minute}}}, &status{},
			"^standby_behind Standby broker 2 .*stopped.*broker 3 .*1m0s behind"},
	} {
		snapshot := health.Snapshot{Brokers: []client.BrokerStatus{
			{Broker: client.Broker{ID: 1}, Archive: c.first}, {Broker: client.Broker{ID: 2}, Archive: c.second},
		}}
		var found string
		for _, f := range snapshot.Diagnose() {
			if strings.HasPrefix(f.Code, "archive_") || f.Code == "standby_behind" {
				found += f.Code + " " + f.Text
				stopped := c.first.Foreign || c.first.Error != "" && c.second.Lag > 0
				require.Equal(t, stopped, f.Severity == health.Critical, found)
			}
		}
		require.Regexp(t, c.want, found)
	}
}
