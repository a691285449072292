package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol/wire"
)

func topicResume(contextFile *string) *cobra.Command {
	return &cobra.Command{
		Use:   "resume NAME",
		Short: "Let a topic that is held after a restore or an import act",
		Long: `End the hold of a topic. It then accepts writes, and its retention and expiry times apply at once. Its work
queues deliver their unfinished messages, and send receipts, dead letters and forwards to the topics that the original
used, even for messages that the original has finished since. Delete the subscriptions first if you do not want that.`,
		Args: cobra.ExactArgs(1),
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) error {
			if err := a.ResumeTopic(ctx, args[0]); err != nil {
				return err
			}
			return printResult(cmd.OutOrStdout(), fields{"name": args[0]}, "resumed %s", args[0])
		}),
	}
}

func addHoldFlag(cmd *cobra.Command) {
	cmd.Flags().Bool("hold", false, "whether the topic stays held until 'trunkline topic resume' (default: see above)")
}

// chosenHold returns nil unless the flag was given.
func chosenHold(cmd *cobra.Command) *bool {
	hold, err := cmd.Flags().GetBool("hold")
	if err != nil || !cmd.Flags().Changed("hold") {
		return nil
	}
	return &hold
}

func heldText(topic string) string {
	return fmt.Sprintf("%s is held: you can read it, but it takes no writes, loses nothing to retention or expiry, and its\n"+
		"work queues deliver and send nothing. To put it into service, run `trunkline topic resume %[1]s`.", topic)
}

// holdOf returns the phase of the held partitions that have come least far, or 0 if there are none.
func holdOf(t *client.TopicDescription) (phase wire.ImportPhase) {
	for _, p := range t.Partitions {
		if p.Hold.Held() && phase != wire.RestoreRunning {
			phase = p.Hold
		}
	}
	return phase
}

func printHold(w io.Writer, t *client.TopicDescription) (err error) {
	switch holdOf(t) {
	case wire.RestoreRunning:
		_, err = fmt.Fprintf(w, "\n%s is held, and its import has not finished. If that has stopped, repeat it or delete the topic.\n", t.Name)
	case wire.RestoreEnded:
		_, err = fmt.Fprintf(w, "\n%s\n", heldText(t.Name))
	}
	return err
}
