package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

func clusterQuarters(contextFile *string) *cobra.Command {
	return withJSON(&cobra.Command{
		Use: "quarters", Short: "Show the last day's activity in 15-minute intervals", Args: cobra.NoArgs,
		Long: `Show the last day's activity in 15-minute intervals. The last interval is still in progress.

A star marks intervals in which a broker was down or its clock was changed: their counts may be incomplete.
Brokers that did not respond, or were down for a whole interval, are named below the table.

Columns:
  PUBLISHED    records published
  DELIVERED    records delivered
  SLOW         batches acknowledged after more than a second
  REFUSED      batches, requests and connections, except for leader changes
  REDELIVERED  messages of shared subscriptions returned for another attempt
  FAILED       shared-subscription messages that expired, were rejected or ran out of attempts
  LAG          peak number of records that subscriptions had not acknowledged
  TAKEOVERS    partitions taken over from a failed leader`,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, _ []string) error {
			quarters, err := a.Quarters(ctx)
			if err != nil {
				return err
			}
			if wantsJSON(cmd) {
				return printJSON(cmd.OutOrStdout(), map[string]any{"quarters": quarters})
			}
			return printQuarters(cmd.OutOrStdout(), quarters)
		}),
	})
}

// printQuarters writes the table, and below it whose counts it lacks.
func printQuarters(w io.Writer, quarters []client.Quarter) error {
	if err := table(w, "FROM\t\tPUBLISHED\tDELIVERED\tSLOW\tREFUSED\tREDELIVERED\tFAILED\tLAG\tTAKEOVERS", quarters, quarterLine); err != nil {
		return err
	}
	lacking := map[protocol.BrokerID]int{}
	for _, q := range quarters {
		for _, id := range q.Missing {
			lacking[id]++
		}
	}
	for _, id := range slices.Sorted(maps.Keys(lacking)) {
		why := "was not running in " + phrase.Plural(lacking[id], "interval")
		if lacking[id] == len(quarters) { // one that answers has counted in some
			why = "did not respond, so it is missing from all counts"
		}
		if _, err := fmt.Fprintf(w, "* broker %d %s\n", id, why); err != nil {
			return err
		}
	}
	return nil
}

func quarterLine(r client.Quarter) string {
	mark := ""
	if r.Suspect {
		mark = "*"
	}
	return fmt.Sprintf("%s\t%s\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d", r.Start.Local().Format("Jan 2 15:04"), mark,
		r.Published, r.Delivered, r.Slow, r.Refused, r.Redelivered, r.Failed, r.Lag, r.Takeovers)
}
