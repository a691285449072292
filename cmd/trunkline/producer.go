package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
)

func producerCommand(contextFile *string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "producer",
		Short: "List and delete producer names",
		Example: `  trunkline producer list --idle 30d
  trunkline producer delete gateway-7`,
	}
	cmd.AddCommand(producerList(contextFile), complete(producerDelete(contextFile), contextFile, listProducers))
	return cmd
}

func listProducers(ctx context.Context, a *client.Admin) (names []string, err error) {
	all, err := a.Producers(ctx)
	for _, p := range all {
		names = append(names, p.Name)
	}
	return names, err
}

type producerRow struct {
	Name     string `json:"name"`
	Epoch    uint64 `json:"epoch"`
	OpenedMS int64  `json:"opened_ms"` // since it was opened last; 0: not known
}

func producerList(contextFile *string) *cobra.Command {
	var idle time.Duration
	cmd := &cobra.Command{
		Use: "list", Short: "List the producer names that the cluster knows", Args: cobra.NoArgs,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, _ []string) error {
			all, err := a.Producers(ctx)
			if err != nil {
				return err
			}
			rows := []producerRow{}
			for _, p := range all {
				if p.Opened >= idle {
					rows = append(rows, producerRow{Name: p.Name, Epoch: uint64(p.Epoch), OpenedMS: p.Opened.Milliseconds()})
				}
			}
			return list(cmd, "PRODUCER\tEPOCH\tOPENED", rows, func(r producerRow) string {
				return fmt.Sprintf("%s\t%d\t%s", r.Name, r.Epoch, formatAge(1, r.OpenedMS))
			})
		}),
	}
	cmd.Flags().DurationVar(&idle, "idle", 0, "list only names that have not been opened for this long, like 30d")
	return withJSON(cmd)
}

func producerDelete(contextFile *string) *cobra.Command {
	return &cobra.Command{
		Use: "delete NAME...", Short: "Delete producer names that are not in use", Args: cobra.MinimumNArgs(1),
		Long: `Delete producer names that are not in use.

A client that opens a deleted name is a new producer, and does not fence an older process with that name.
If several identities use a name, the later ones are listed and deleted as IDENTITY/NAME.`,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) error {
			var failed error
			for _, name := range args {
				if err := a.DeleteProducer(ctx, name); err != nil {
					failed = errors.Join(failed, addListHint("trunkline producer list", err))
					continue
				}
				if err := printResult(cmd.OutOrStdout(), fields{"name": name}, "deleted producer %s", name); err != nil {
					return err
				}
			}
			return failed
		}),
	}
}
