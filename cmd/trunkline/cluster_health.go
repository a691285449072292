package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/phrase"
)

func clusterHealth(contextFile *string) *cobra.Command {
	return withJSON(&cobra.Command{
		Use: "health", Short: "Show problems of the cluster and what to do about them", Args: cobra.NoArgs,
		Long: `Show problems of the cluster and what to do about them.

The exit code is 0 if there are no problems, 2 for warnings, 3 for critical problems, and 1 if the cluster did not respond.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			worst := health.Info
			err := withAdmin(cmd.Context(), *contextFile, func(ctx context.Context, a *client.Admin) error {
				facts, err := health.ReadSettled(ctx, a)
				if err != nil {
					return err
				}
				facts.ReadTransactions(ctx, a)
				found := facts.Diagnose()
				for _, f := range found {
					worst = max(worst, f.Severity)
				}
				if wantsJSON(cmd) {
					return printHealthJSON(cmd.OutOrStdout(), worst, found)
				}
				return printHealth(cmd.OutOrStdout(), facts, worst, found)
			})
			if err == nil && worst > health.Info {
				return exitCode(worst)
			}
			return err
		},
	})
}

func printHealthJSON(w io.Writer, worst health.Severity, found []health.Finding) error {
	status := worst.String()
	if worst == health.Info {
		status = "healthy"
	}
	return printJSON(w, map[string]any{"status": status, "findings": append([]health.Finding{}, found...)})
}

func printHealth(w io.Writer, facts *health.Snapshot, worst health.Severity, found []health.Finding) error {
	var text strings.Builder
	count := map[health.Severity]int{}
	for _, f := range found {
		count[f.Severity]++
	}
	if worst == health.Info {
		partitions := 0
		for _, t := range facts.Topics {
			partitions += len(t.Partitions)
		}
		fmt.Fprintf(&text, "Healthy: %s, %s.\n", phrase.Plural(len(facts.Brokers), "broker"), phrase.Plural(partitions, "partition"))
	} else {
		fmt.Fprintf(&text, "%d critical, %s.\n", count[health.Critical], phrase.Plural(count[health.Warning], "warning"))
	}
	for _, f := range found {
		fmt.Fprintf(&text, "\n%s: %s\n", strings.ToUpper(f.Severity.String()), f.Text)
		if f.ToDo != "" {
			fmt.Fprintf(&text, "  %s\n", f.ToDo)
		}
	}
	_, err := io.WriteString(w, text.String())
	return err
}
