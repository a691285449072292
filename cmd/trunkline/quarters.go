package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
)

func clusterQuarters(contextFile *string) *cobra.Command {
	return withJSON(&cobra.Command{
		Use: "quarters", Short: "Show what happened in each quarter of an hour of the last day", Args: cobra.NoArgs,
		Long: `Show what happened in each quarter of an hour of the last day, the newest last. It is not over yet.

A star marks quarters in which a broker did not run all the time, or its clock was set: something may be missing.

PUBLISHED, DELIVERED  records
SLOW                  batches that were acknowledged after more than a second
REFUSED               batches, requests and connections, but not for a change of leaders
REDELIVERED, FAILED   messages of shared subscriptions: given back for another attempt; expired, rejected or out of attempts
LAG                   records that subscriptions had not acknowledged, at the most
TAKEOVERS             partitions that others had to take over from a leader`,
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
