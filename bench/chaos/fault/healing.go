package fault

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/internal/localcluster"
)

const (
	// AlarmTopic is where the brokers of a run write their alarms, if they do.
	AlarmTopic = "alarms"

	rejoiningMetric = "trunkline_recovery_rejoining_replicas"
	offlineMetric   = "trunkline_recovery_offline_replicas"
)

// AllVote returns an error while a replica on one of the brokers is offline or is being restored from the others. Such a replica may have
// caught up and still not count towards a majority.
func AllVote(ctx context.Context, c *localcluster.Cluster, ids []int) error {
	values, err := Metrics(ctx, c, ids, rejoiningMetric, offlineMetric)
	if err == nil && values[rejoiningMetric]+values[offlineMetric] > 0 {
		err = fmt.Errorf("on brokers %v, %.0f replicas are being restored and %.0f are offline", ids, values[rejoiningMetric], values[offlineMetric])
	}
	return err
}
