package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
)

func topicDelete(contextFile *string) *cobra.Command {
	return &cobra.Command{
		Use: "delete NAME", Short: "Delete a topic and its data", Args: cobra.ExactArgs(1),
		Long: "Delete a topic or bucket, with its records and subscriptions, and with the dead-letter topic that the brokers\n" +
			"have created for it.",
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) error {
			if err := a.DeleteTopic(ctx, args[0]); err != nil {
				return err
			}
			return printResult(cmd.OutOrStdout(), fields{"name": args[0]}, "deleted %s", args[0])
		}),
	}
}
