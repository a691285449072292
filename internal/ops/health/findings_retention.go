package health

import (
	"slices"

	"github.com/trunkline/trunkline/client"
)

// pausedRetention is a warning, because the disks of a cluster that is in use fill until somebody acts.
func (c *Snapshot) pausedRetention() []Finding {
	if !slices.ContainsFunc(c.responding(), func(b client.BrokerStatus) bool { return b.RetentionPaused }) {
		return nil
	}
	return []Finding{clusterFinding(Warning, "retention_paused",
		"Retention has been paused since the cluster was restored, so no records, subscriptions or Kafka offsets are deleted for their age.",
		"If the cluster stays in use, raise the retention of the topics whose old records you need, and run `trunkline cluster resume-retention`.")}
}
