package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
)

// retentionPausedNote is printed after a restore or a rewind.
const retentionPausedNote = "Retention is paused until you run `trunkline cluster resume-retention`."

func isRetentionPaused(ctx context.Context, a *client.Admin) (bool, error) {
	brokers, err := a.ClusterStatus(ctx)
	return slices.ContainsFunc(brokers, func(b client.BrokerStatus) bool { return b.RetentionPaused }), err
}

func expiryLoss(ctx context.Context, c *client.Client, _ *cobra.Command, _ []string) (losses []string, _ error) {
	if paused, err := isRetentionPaused(ctx, c.Admin()); !paused {
		return nil, err
	}
	topics, err := c.Admin().ListTopics(ctx)
	losses = []string{"the subscriptions and Kafka offsets that have been idle for too long are deleted"}
	for _, t := range topics {
		if age := t.Config.Retention; age > 0 && (!t.Config.Compacted || t.Config.LogCompaction) {
			losses = append(losses, fmt.Sprintf("the records of %s that are older than %v are deleted", t.Name, age))
		}
	}
	return losses, err
}

func clusterResumeRetention(contextFile *string) *cobra.Command {
	return &cobra.Command{
		Use: "resume-retention", Short: "Let a restored or rewound cluster delete what has expired", Args: cobra.NoArgs,
		Long: `End the pause of retention with which a restored copy, or a cluster that has returned to an earlier time, begins.

Ages count by the real time, so the cluster then deletes all records, idle subscriptions and offsets of idle Kafka groups
that have expired since the restored time. Raise the retention of the topics that you still need first. The command is
safe to repeat. It does not override the setting topics.pause_retention.`,
		Example: `  trunkline cluster resume-retention`,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, _ []string) error {
			if err := a.ResumeRetention(ctx); err != nil {
				return err
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), "Retention is no longer paused by a restore.")
			return err
		}),
	}
}
