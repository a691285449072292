package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/jsonrecord"
	"github.com/trunkline/trunkline/internal/xslices"
)

// traceFlags are the flags of `message trace`.
type traceFlags struct{ key, since, until, subscription string }

func messageTrace(contextFile *string) *cobra.Command {
	var f traceFlags
	cmd := &cobra.Command{
		Use: "trace TOPIC [ID]", Short: "Show what has happened to a message, found by its ID or by its key", Args: cobra.RangeArgs(1, 2),
		Long: `Show the state or the outcome of a message in each subscription, and follow its forwards, dead letters and resends.

Brokers keep outcomes for a day by default (topics.keep_outcomes), even if retention has removed the message.`,
		Example: `  trunkline message trace texts t7-p3-o1234
  trunkline message trace texts --key +41791234567 --since '2026-03-01 14:00' --until '2026-03-01 14:05'`,
		RunE: func(cmd *cobra.Command, args []string) error {
			byKey := cmd.Flags().Changed("key")
			if byKey == (len(args) == 2) || !byKey && f.since+f.until != "" {
				return errors.New("give either an ID, or --key with --since and --until if you know the time")
			}
			return withClient(cmd.Context(), *contextFile, func(c *client.Client) error {
				ctx, cancel := context.WithTimeout(cmd.Context(), messagesTimeout)
				defer cancel()
				traces, err := f.trace(ctx, c, args)
				if err != nil {
					return err
				}
				all := xslices.Map(traces, jsonrecord.NewTrace)
				if wantsJSON(cmd) {
					return printJSON(cmd.OutOrStdout(), orEmpty(all))
				}
				return printTraces(cmd.OutOrStdout(), all)
			})
		},
	}
	cmd.Flags().StringVar(&f.key, "key", "", "trace the messages with this key")
	cmd.Flags().StringVar(&f.since, "since", "", "only those published from this time or age on, like 2h or '2026-03-01 14:00' (local)")
	cmd.Flags().StringVar(&f.until, "until", "", "only those published up to this time or age")
	cmd.Flags().StringVar(&f.subscription, "subscription", "", "trace only in this subscription of the topic (default: all)")
	return withJSON(complete(cmd, contextFile, listTopics))
}

func (f *traceFlags) trace(ctx context.Context, c *client.Client, args []string) ([]client.MessageTrace, error) {
	if len(args) == 2 {
		id, err := client.ParseMessageID(args[1])
		if err != nil {
			return nil, err
		}
		t, err := c.TraceMessage(ctx, args[0], id, client.InSubscription(f.subscription))
		return []client.MessageTrace{t}, err
	}
	since, err := optionalTime("--since", f.since)
	if err != nil {
		return nil, err
	}
	until, err := optionalTime("--until", f.until)
	if err != nil {
		return nil, err
	}
	return c.TraceKey(ctx, args[0], f.key, since, until, client.InSubscription(f.subscription))
}

func optionalTime(flag, text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	t, err := parseTime(time.Now(), text)
	if err != nil {
		return t, fmt.Errorf("%s: %w", flag, err)
	}
	return t, nil
}

func printTraces(w io.Writer, traces []jsonrecord.Trace) error {
	if len(traces) == 0 {
		_, err := fmt.Fprintln(w, "no message with that key was published in that time, or its record and its outcome have been removed")
		return err
	}
	for n, t := range traces {
		title := t.ID.String()
		if !t.AppendedAt.IsZero() {
			title += " was published at " + formatMoment(t.AppendedAt)
		}
		if _, err := fmt.Fprintf(w, "%s%s\n", strings.Repeat("\n", min(n, 1)), title); err != nil {
			return err
		}
		if err := table(w, "TOPIC\tID\tSUBSCRIPTION\tSTATE\tTIME\tATTEMPTS\tREASON", t.Steps, formatStep); err != nil {
			return err
		}
	}
	return nil
}

// formatStep shows when a message has ended, or else when it is due.
func formatStep(s jsonrecord.TraceStep) string {
	return strings.Join([]string{
		cmp.Or(s.Topic, "-"), s.ID.String(), cmp.Or(s.Subscription, "-"), cmp.Or(s.Outcome, s.State),
		formatMoment(cmp.Or(s.EndedAt, s.DeliverAt)), strconv.Itoa(s.Attempts), printable(cmp.Or(s.Error, s.Reason, "-")),
	}, "\t")
}
