package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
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
			// Unlike Earliest, these two make Subscribe wait for every partition.
			start, ok := map[string]client.Start{"earliest": client.AtOffsets(nil), "latest": client.Latest()}[from]
			if !ok {
				return fmt.Errorf("--from %q must be earliest or latest; `trunkline subscription seek` moves a subscription elsewhere", from)
			}
			return withBoundedClient(cmd.Context(), *contextFile, func(ctx context.Context, c *client.Client) error {
				result, err := createSubscription(ctx, c, args[0], args[1], start, shared)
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

// createSubscription creates the cursors that a subscription lacks, and describes the result. It does not join a
// subscription that is complete, because that would take partitions from its consumers.
func createSubscription(ctx context.Context, c *client.Client, topic, name string, start client.Start, shared bool) (result string, err error) {
	t, err := c.Admin().DescribeTopic(ctx, topic)
	if err != nil {
		return "", err
	}
	if shared && t.Config.Compacted { // the brokers would refuse only after the cursors have been created
		return "", fmt.Errorf("topic %s is compacted, so it cannot have shared subscriptions", topic)
	}
	states, err := c.Admin().Subscriptions(ctx, topic)
	if err != nil {
		return "", err
	}
	var cursors, queues int
	for _, s := range states {
		if s.Subscription != name {
			continue
		}
		if cursors++; s.Queue != nil {
			queues++
		}
	}
	switch {
	case queues > 0 && !shared:
		return "", fmt.Errorf("subscription %s of %s exists and is shared: add --shared, or run `trunkline subscription unshare`", name, topic)
	case queues == len(t.Partitions), cursors == len(t.Partitions) && !shared:
		return "exists already", nil
	case queues > 0:
		// An interrupted worker has shared only some partitions, and the others may have no cursor yet.
		if cursors < len(t.Partitions) {
			return "", fmt.Errorf("subscription %s of %s is shared, but not on all partitions yet: its next worker completes it", name, topic)
		}
	case cursors < len(t.Partitions):
		s, err := c.Subscribe(ctx, topic, name, client.StartAt(start))
		if err != nil {
			return "", err
		}
		if err := s.Close(ctx); err != nil || !shared {
			return "is created", err
		}
	}
	// Every partition has a cursor now, so Latest skips nothing. It makes the call wait for all partitions.
	w, err := c.Worker(ctx, topic, name, client.StartAt(client.Latest()), client.WithPrefetch(0))
	if err != nil {
		return "", err
	}
	if cursors == 0 {
		return "is created, and shared", w.Close(ctx)
	}
	return "is shared now", w.Close(ctx)
}
