package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
)

func clusterQuarters(contextFile *string) *cobra.Command {
	return withJSON(&cobra.Command{
		Use: "quarters", Short: "Show the last day's activity in 15-minute intervals", Args: cobra.NoArgs,
		Long: `Show the last day's activity in 15-minute intervals. The last interval is still in progress.

A star marks intervals in which a broker was down or its clock was changed: their counts may be incomplete.

Columns:
  PUBLISHED    records published
  DELIVERED    records delivered
  SLOW         batches acknowledged after more than a second
  REFUSED      batches, requests and connections, except for leader changes
  REDELIVERED  messages of shared subscriptions returned for another attempt
  FAILED       such messages that expired, were rejected or ran out of attempts
  LAG          peak number of records that subscriptions had not acknowledged
  TAKEOVERS    partitions taken over from a failed leader`,
		RunE: administer(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, _ []string) error {
			quarters, err := a.Quarters(ctx)
			if err != nil {
				return err
			}
			if wantsJSON(cmd) {
				return printJSON(cmd.OutOrStdout(), map[string]any{"quarters": quarters})
			}
			return table(cmd.OutOrStdout(), "FROM\t\tPUBLISHED\tDELIVERED\tSLOW\tREFUSED\tREDELIVERED\tFAILED\tLAG\tTAKEOVERS", quarters, quarterLine)
		}),
	})
}

func quarterLine(r client.Quarter) string {
	mark := ""
	if r.Suspect {
		mark = "*"
	}
	return fmt.Sprintf("%s\t%s\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d", r.Start.Local().Format("Jan 2 15:04"), mark,
		r.Published, r.Delivered, r.Slow, r.Refused, r.Redelivered, r.Failed, r.Lag, r.Takeovers)
}
