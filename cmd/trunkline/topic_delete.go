package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
)

func topicDelete(contextFile *string) *cobra.Command {
	var unarchived bool
	cmd := &cobra.Command{
		Use: "delete NAME", Short: "Delete a topic and its data", Args: cobra.ExactArgs(1),
		Long: "Delete a topic or bucket, with its records and subscriptions, and with the dead-letter topic that the brokers\n" +
			"have created for it.",
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) error {
			remove := a.DeleteTopic
			if unarchived {
				remove = a.DeleteUnarchivedTopic
			}
			if err := remove(ctx, args[0]); err != nil {
				return err
			}
			return printResult(cmd.OutOrStdout(), fields{"name": args[0]}, "deleted %s", args[0])
		}),
	}
	cmd.Flags().BoolVar(&unarchived, "unarchived", false, "delete it even if the cluster's archive lacks its last changes")
	return cmd
}
