package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/definitions"
)

func subscriptionCreate(contextFile *string) *cobra.Command {
	var shared bool
	var from string
	cmd := &cobra.Command{
		Use: "create TOPIC SUBSCRIPTION", Short: "Create a subscription before its first consumer or worker starts", Args: cobra.ExactArgs(2),
		Long: `Create a subscription on all partitions, without consuming anything.

The first consumer or worker also creates its subscription. Use this command when it must exist earlier: so that a topic
with queue retention keeps records for it, or so that you can cancel messages or set a policy before workers start.

The command is safe to repeat. An existing subscription keeps its position and its policy, and --shared makes it shared.`,
		Example: `  trunkline subscription create texts delivery --shared
  trunkline subscription create calls audit --from latest`,
		RunE: func(cmd *cobra.Command, args []string) error {
			start, ok := definitions.StartOf(from)
			if !ok {
				return fmt.Errorf("--from %q must be earliest or latest; `trunkline subscription seek` moves a subscription elsewhere", from)
			}
			return withBoundedClient(cmd.Context(), *contextFile, func(ctx context.Context, c *client.Client) error {
				result, err := definitions.CreateSubscription(ctx, c, args[0], args[1], start, shared)
				if err == nil {
					err = printResult(cmd.OutOrStdout(), fields{"topic": args[0], "subscription": args[1], "shared": shared},
						"subscription %s of %s %s", args[1], args[0], result)
				}
				return err
			})
		},
	}
	cmd.Flags().BoolVar(&shared, "shared", false, "create a work queue (default: an exclusive subscription)")
	cmd.Flags().StringVar(&from, "from", "earliest", "where to start: earliest or latest")
	cmd.Flags().Bool("if-not-exists", false, "has no effect, because this command is always safe to repeat")
	return cmd
}
