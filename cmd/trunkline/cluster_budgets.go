package main

import (
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/phrase"
)

type budgetRow struct {
	Broker uint64 `json:"broker"`
	health.BudgetReport
}

func clusterBudgets(contextFile *string) *cobra.Command {
	return withJSON(&cobra.Command{
		Use: "budgets", Short: "Show the use and the largest holder of each shared resource", Args: cobra.NoArgs,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, _ []string) error {
			brokers, err := a.ClusterStatus(ctx)
			if err != nil {
				return err
			}
			rows := budgetRows(cmd.ErrOrStderr(), brokers)
			if wantsJSON(cmd) {
				return printJSON(cmd.OutOrStdout(), map[string]any{"budgets": rows})
			}
			return table(cmd.OutOrStdout(), "BROKER\tBUDGET\tUSED\tLIMIT\tWAITING\tDENIED\tLARGEST HOLDER", rows, budgetRow.line)
		}),
	})
}

func budgetRows(warnings io.Writer, brokers []client.BrokerStatus) []budgetRow {
	rows := []budgetRow{}
	for _, b := range brokers {
		if b.Err != nil {
			fmt.Fprintf(warnings, "broker %d does not answer: %s\n", b.ID, printable(phrase.Error(b.Err)))
		} else if len(b.Budgets) == 0 {
			fmt.Fprintf(warnings, "broker %d is too old to report its budgets\n", b.ID)
		}
		for _, u := range health.ReportBudgets(b.Budgets) {
			rows = append(rows, budgetRow{uint64(b.ID), u})
		}
	}
	return rows
}

func (r budgetRow) line() string {
	largest := "-"
	if r.LargestUsed > 0 {
		largest = fmt.Sprintf("%s (%s)", printable(health.AccountName(r.Largest)), r.amount(r.LargestUsed))
	}
	return fmt.Sprintf("%d\t%s\t%s\t%s\t%d\t%d\t%s", r.Broker, printable(r.Name), r.amount(r.Used), r.amount(r.Limit), r.Waiting, r.Denied, largest)
}

func (r budgetRow) amount(n uint64) string {
	if r.Unit == "bytes" {
		return phrase.Size(n)
	}
	return strconv.FormatUint(n, 10)
}
