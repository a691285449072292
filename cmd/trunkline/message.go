package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/jsonrecord"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/timetext"
	"github.com/trunkline/trunkline/internal/xslices"
)

const (
	// messagesPerCall is how many messages one call handles, and messagesTimeout bounds that call. A cancellation may
	// have to wait for the receipts of earlier ones.
	messagesPerCall = 16384
	messagesTimeout = time.Minute
)

// messageCall applies a command to some messages of a topic.
type messageCall func(*client.Client, context.Context, string, []client.MessageID, ...client.MessageOption) ([]client.MessageStatus, error)

func messageCommand(contextFile *string) *cobra.Command {
	cmd := &cobra.Command{
		Use: "message", Short: "Trace, cancel and reschedule the messages of work queues",
		Long: `Trace, look up, cancel and reschedule messages of shared subscriptions.

A message is named by its ID, such as t7-p3-o1234, which pub --print-ids prints. With - instead of IDs, a command reads
one ID from each line of standard input. The exit code is 0 only if it succeeded for every message.

With --key-pattern or --header instead of IDs, the brokers find all waiting messages that match. If such a command is
interrupted, run it again.`,
		Example: `  trunkline pub texts --deliver-in 1d --print-ids < campaign > ids
  trunkline message show texts t7-p3-o1234
  trunkline message trace texts --key +41791234567 --since 2h
  trunkline message reschedule texts t7-p3-o1234 --deliver-in 2h
  trunkline message cancel texts - < ids
  trunkline message cancel texts --header campaign=spring`,
	}
	cancel := messageSubcommand(contextFile, "cancel", "Cancel waiting messages, so that no worker receives them", "cancelled", (*client.Client).CancelMessages)
	cmd.AddCommand(
		messageSubcommand(contextFile, "show", "Show the state of messages in each shared subscription", "", (*client.Client).LookUpMessages),
		withSelection(cancel, contextFile, "cancelled", (*client.Client).CancelSelected),
		messageTrace(contextFile),
		messageCount(contextFile),
		messageReschedule(contextFile),
	)
	return cmd
}

func messageReschedule(contextFile *string) *cobra.Command {
	var in time.Duration
	var text string
	var at time.Time
	cmd := messageSubcommand(contextFile, "reschedule", "Change when waiting messages are delivered", "rescheduled",
		func(c *client.Client, ctx context.Context, topic string, ids []client.MessageID, opts ...client.MessageOption) ([]client.MessageStatus, error) {
			if at.IsZero() {
				return c.RescheduleMessagesAfter(ctx, topic, ids, in, opts...)
			}
			return c.RescheduleMessages(ctx, topic, ids, at, opts...)
		})
	cmd.Flags().DurationVar(&in, "deliver-in", 0, "deliver this long from now, like 10m or 2d (0s: at once)")
	cmd.Flags().StringVar(&text, "deliver-at", "", "deliver at a time, like 2026-03-01T08:00:00Z or '2026-03-01 08:00' (local)")
	cmd.MarkFlagsMutuallyExclusive("deliver-in", "deliver-at")
	cmd.MarkFlagsOneRequired("deliver-in", "deliver-at")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) (err error) {
		at, err = deliveryTime(time.Now(), in, text, cmd.Flags().Changed("deliver-at"))
		return err
	}
	return withSelection(cmd, contextFile, "rescheduled",
		func(c *client.Client, ctx context.Context, topic string, s client.Selection) (client.SelectionCounts, error) {
			if at.IsZero() {
				return c.RescheduleSelectedAfter(ctx, topic, s, in)
			}
			return c.RescheduleSelected(ctx, topic, s, at)
		})
}

// deliveryTime checks the flags of reschedule, and returns the time of --deliver-at, or zero for a delay. It refuses the
// past, because a slip in the date or the zone would deliver every message at once.
func deliveryTime(now time.Time, in time.Duration, text string, absolute bool) (time.Time, error) {
	if in < 0 {
		return now, fmt.Errorf("--deliver-in %v is negative", in)
	}
	if !absolute {
		return time.Time{}, nil
	}
	at, err := timetext.ParseTime(text, time.Local)
	switch {
	case err != nil:
		return at, fmt.Errorf("--deliver-at %q is not a time: %w", text, err)
	case at.Before(now):
		return at, fmt.Errorf("--deliver-at %q is in the past (it is now %s): use --deliver-in 0s to deliver at once", text, now.Format(time.RFC3339))
	}
	return at, nil
}

// messageSubcommand returns a command that makes a call. done is the verb for its summary, or "" if it changes nothing.
func messageSubcommand(contextFile *string, name, short, done string, call messageCall) *cobra.Command {
	var subscription string
	cmd := &cobra.Command{
		Use: name + " TOPIC ID...", Short: short, Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			ids, err := readMessageIDs(args[1:], cmd.InOrStdin())
			if err != nil {
				return err
			}
			return withClient(cmd.Context(), *contextFile, func(c *client.Client) (err error) {
				var all []client.MessageStatus
				for rest := ids; len(rest) > 0 && err == nil; rest = rest[min(len(rest), messagesPerCall):] {
					ctx, cancel := context.WithTimeout(cmd.Context(), messagesTimeout)
					var statuses []client.MessageStatus
					statuses, err = call(c, ctx, args[0], rest[:min(len(rest), messagesPerCall)], client.InSubscription(subscription))
					cancel()
					all = append(all, statuses...)
				}
				if err != nil { // the error describes the messages that got no answer
					all = slices.DeleteFunc(all, func(s client.MessageStatus) bool { return errors.Is(s.Err, err) })
					if err = addListHint("trunkline subscription list "+args[0], err); len(all) == 0 {
						return err
					}
				}
				return cmp.Or(err, printMessages(cmd, all, len(ids), done))
			})
		},
	}
	cmd.Flags().StringVar(&subscription, "subscription", "", "apply only to this shared subscription (default: all)")
	return withJSON(complete(cmd, contextFile, listTopics))
}

// readMessageIDs parses the IDs in args, or those in the lines of in if args is "-". It returns each ID once.
func readMessageIDs(args []string, in io.Reader) ([]client.MessageID, error) {
	var ids []client.MessageID
	seen := map[client.MessageID]bool{}
	add := func(text string) error {
		id, err := client.ParseMessageID(text)
		if err == nil && !seen[id] {
			ids, seen[id] = append(ids, id), true
		}
		return err
	}
	if !slices.Equal(args, []string{"-"}) {
		for _, text := range args {
			if err := add(text); err != nil {
				return nil, err
			}
		}
		return ids, nil
	}
	lines := newLineReader(plainText(in), false, maxLine)
	for lines.next() {
		if line := strings.TrimSpace(string(lines.text)); line != "" {
			if err := add(line); err != nil {
				return nil, fmt.Errorf("line %d: %w; nothing was changed", lines.number, err)
			}
		}
	}
	return ids, lines.err
}

// printMessages prints the result of a command for a number of messages. After a change, the table has only the
// refusals. It returns an error if there are any.
func printMessages(cmd *cobra.Command, all []client.MessageStatus, asked int, done string) error {
	answered, refused := map[client.MessageID]bool{}, map[client.MessageID]bool{}
	for _, s := range all {
		if answered[s.ID] = true; s.Err != nil {
			refused[s.ID] = true
		}
	}
	summarise := done != "" && !wantsJSON(cmd)
	if summarise {
		all = slices.DeleteFunc(all, func(s client.MessageStatus) bool { return s.Err == nil })
	}
	var err error
	if !summarise || len(all) > 0 {
		err = list(cmd, "ID\tSUBSCRIPTION\tSTATE\tDUE\tEXPIRES\tPRIORITY\tATTEMPTS\tERROR", xslices.Map(all, jsonrecord.NewStatus), formatMessage)
	}
	if summarise && err == nil {
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s %d of %s\n", done, len(answered)-len(refused), phrase.Plural(asked, "message"))
	}
	if err == nil && len(refused) > 0 {
		return errReported
	}
	return err
}

func formatMoment(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Format(time.RFC3339)
}

func formatMessage(s jsonrecord.Status) string {
	counts, problem := "-\t-", "-"
	if s.Priority != nil {
		counts = fmt.Sprintf("%d\t%d", *s.Priority, s.Attempts)
	} else if s.Outcome != "" {
		counts = fmt.Sprintf("-\t%d", s.Attempts)
	}
	if s.Code != "" {
		problem = s.Code + ": " + printable(s.Error)
	}
	return strings.Join([]string{
		s.ID.String(), cmp.Or(s.Subscription, "-"), cmp.Or(s.Outcome, s.State), formatMoment(s.DeliverAt), formatMoment(s.ExpiresAt), counts, problem,
	}, "\t")
}
