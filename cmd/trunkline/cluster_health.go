package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/wait"
)

func clusterHealth(contextFile *string) *cobra.Command {
	var patience time.Duration
	cmd := &cobra.Command{
		Use: "health", Short: "Show problems of the cluster and what to do about them", Args: cobra.NoArgs,
		Long: `Show problems of the cluster and what to do about them.

The exit code is 0 if there are no problems, 2 for warnings, 3 for critical problems, and 1 if the cluster did not respond.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, _, err := loadContext(cmd.Context(), *contextFile); err != nil { // waiting would not help
				return err
			}
			return repeatCheck(cmd.Context(), cmd.OutOrStdout(), patience, func(out io.Writer) error {
				return checkHealth(cmd.Context(), *contextFile, out, wantsJSON(cmd))
			})
		},
	}
	cmd.Flags().DurationVar(&patience, "wait", 0, "wait up to this long for the cluster to respond and be healthy")
	return withJSON(cmd)
}

// repeatCheck runs a check until it passes or the time is up, and prints the output of its last run.
func repeatCheck(ctx context.Context, out io.Writer, patience time.Duration, check func(io.Writer) error) error {
	for began := time.Now(); ; {
		var text bytes.Buffer
		if err := check(&text); err == nil || time.Since(began) >= patience || !wait.For(ctx, time.Second) {
			_, writeErr := text.WriteTo(out)
			return cmp.Or(writeErr, err)
		}
	}
}

func checkHealth(ctx context.Context, contextFile string, out io.Writer, inJSON bool) error {
	worst := health.Info
	err := withAdmin(ctx, contextFile, func(ctx context.Context, a *client.Admin) error {
		facts, err := health.ReadSettled(ctx, a)
		if err != nil {
			return err
		}
		facts.ReadTransactions(ctx, a)
		found := facts.Diagnose()
		for _, f := range found {
			worst = max(worst, f.Severity)
		}
		if inJSON {
			return printHealthJSON(out, worst, found)
		}
		return printHealth(out, facts, worst, found)
	})
	if err == nil && worst > health.Info {
		return exitCode(worst)
	}
	return err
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
