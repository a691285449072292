package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/protocol"
)

// printLevels says it for people.
func printLevels(w io.Writer, r health.Levels) error {
	text := &strings.Builder{}
	if err := table(text, "BROKER\tRELEASE\tUNDERSTANDS", r.Brokers, func(row health.BrokerLevels) string {
		if row.Error != "" {
			return fmt.Sprintf("%d\t-\tno answer", row.Broker)
		}
		return fmt.Sprintf("%d\t%s\t%s", row.Broker, row.Version,
			protocol.Levels{Lowest: protocol.Level(row.Lowest), Highest: protocol.Level(row.Highest)})
	}); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "%s\n%s\n", text, r.Summary())
	return err
}

var errHeldBack = errors.New("nothing was changed: upgrade the brokers that hold the cluster back, start or decommission any that are down, and run this again")

func clusterFinalize(contextFile *string) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use: "finalize", Short: "Finish an upgrade: enable the new release's features", Args: cobra.NoArgs,
		Long: `Finish an upgrade: raise the level of the cluster to the highest that all brokers understand.

Until you run this command, a new release writes and sends only what the previous release understands, so every broker
can be rolled back. Afterwards no rollback is possible, and brokers of the previous release are refused. All brokers
must be running. The level is never lowered, and the command is safe to repeat.

The exit code is 0 if the cluster is at the highest level that any of its brokers understands, or could be in a dry run,
and 1 otherwise.`,
		Example: `  trunkline cluster finalize --dry-run   # what holds the cluster back
  trunkline cluster finalize`,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, _ []string) error {
			r, err := finalize(ctx, a, dryRun)
			if err != nil {
				return err
			}
			if wantsJSON(cmd) {
				err = printJSON(cmd.OutOrStdout(), r)
			} else if err = printLevels(cmd.OutOrStdout(), r); err == nil {
				_, err = fmt.Fprint(cmd.OutOrStdout(), r.RestartReminder(release))
			}
			if err == nil && !dryRun && r.Level < r.Newest || err == nil && dryRun && r.Shared < r.Newest || err == nil && r.Silent {
				return errHeldBack
			}
			return err
		}),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only show each broker's levels and what holds the cluster back")
	return withJSON(cmd)
}

// levelAdmin is the part of client.Admin that finalize uses.
type levelAdmin interface {
	ClusterStatus(context.Context) ([]client.BrokerStatus, error)
	RaiseLevel(context.Context, protocol.Level) (protocol.Level, error)
}

// finalize raises the level as far as can be, if it is no dry run, and returns how it is then.
func finalize(ctx context.Context, a levelAdmin, dryRun bool) (health.Levels, error) {
	brokers, err := a.ClusterStatus(ctx)
	if err != nil {
		return health.Levels{}, err
	}
	r := health.LevelsOf(brokers)
	if dryRun || !r.CanRaise() {
		return r, nil
	}
	level, err := a.RaiseLevel(ctx, protocol.Level(r.Shared))
	if err != nil {
		return r, err
	}
	r.Raised, r.Level = r.Level, uint8(level)
	return r, nil
}
