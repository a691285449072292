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
	"github.com/trunkline/trunkline/internal/xslices"
)

// queueRow is what only shared subscriptions have.
type queueRow struct {
	Waiting      uint64 `json:"waiting"`
	Held         uint64 `json:"held"`
	Delayed      uint64 `json:"delayed"`
	Letters      uint64 `json:"letters"`
	Final        uint64 `json:"final"` // above the cursor
	ParkedKeys   int    `json:"parked_keys"`
	MostAttempts int    `json:"most_attempts"`
	Ready        uint64 `json:"ready"`
	Scheduled    uint64 `json:"scheduled"`
	Running      uint64 `json:"running"`
}

func newQueueRow(q *client.QueueState) *queueRow {
	if q == nil {
		return nil
	}
	row := queueRow(*q)
	return &row
}

// printQueues prints a shared subscription by partition, and who works on it.
func printQueues(w io.Writer, l *client.SubscriptionLag) error {
	const head = "PARTITION\tCURSOR\tEND\tWAITING\tHELD\tDELAYED\tLETTERS\tFINAL\tPARKED\tATTEMPTS\tOLDEST\tREADY\tSCHEDULED\tRUNNING"
	err := table(w, head, cursorRows(l), func(r cursorRow) string {
		q := r.Queue
		if q == nil { // the leader of this partition has not made it shared yet
			q = &queueRow{Waiting: r.Unacknowledged}
		}
		return fmt.Sprintf("%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%s\t%d\t%d\t%d", r.Partition, r.Cursor, r.End, q.Waiting, q.Held, q.Delayed, q.Letters,
			q.Final, q.ParkedKeys, q.MostAttempts, formatAge(r.Unacknowledged, r.OldestMS), q.Ready, q.Scheduled, q.Running)
	})
	if err == nil && len(l.Consumers) > 0 {
		_, err = fmt.Fprintf(w, "\nworkers: %s\n", strings.Join(l.Consumers, ", "))
	}
	return err
}

func subscriptionUnshare(contextFile *string) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use: "unshare TOPIC SUBSCRIPTION", Short: "Make a shared subscription that has no workers exclusive again", Args: cobra.ExactArgs(2),
		Long: `Make a shared subscription that has no workers exclusive again.

Consumers start at the first unfinished message, and receive the finished messages after it again; the AGAIN column
counts them. Attempt counts, delays and parked keys are discarded. The reverse needs no command: the first worker makes
a subscription shared.`,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) error {
			moves, err := a.UnshareSubscription(ctx, args[0], args[1], dryRun)
			if err != nil && len(moves) == 0 {
				return addListHint("trunkline subscription list "+args[0], err)
			}
			if wantsJSON(cmd) {
				return errors.Join(printJSON(cmd.OutOrStdout(), cursorMoveRows(moves)), err)
			}
			return errors.Join(printUnshared(cmd.OutOrStdout(), moves, dryRun), err)
		}),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only show what would change")
	return cmd
}

func printUnshared(w io.Writer, moves []client.CursorMove, dryRun bool) error {
	err := table(w, "PARTITION\tCURSOR\tAGAIN", moves, func(m client.CursorMove) string {
		return fmt.Sprintf("%d\t%d\t%d", m.Partition, m.To, m.Again)
	})
	if dryRun && err == nil {
		_, err = fmt.Fprintln(w, "nothing was changed: this is a dry run")
	}
	return err
}

func subscriptionWake(contextFile *string) *cobra.Command {
	return &cobra.Command{
		Use: "wake TOPIC SUBSCRIPTION KEY...", Short: "Wake parked keys, so that their messages are delivered", Args: cobra.MinimumNArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withClient(cmd.Context(), *contextFile, func(c *client.Client) error {
				ctx, cancel := context.WithTimeout(cmd.Context(), callTimeout)
				defer cancel()
				parked, unknown := c.Admin().ParkedKeys(ctx, args[0], args[1])
				if err := c.Wake(ctx, args[0], args[1], args[2:]...); err != nil {
					return addListHint("trunkline subscription list "+args[0], err)
				}
				if unknown != nil { // as while a partition has no leader, for which Wake waits
					_, err := fmt.Fprintln(cmd.OutOrStdout(), "none of these keys is parked now")
					return err
				}
				return printWoken(cmd.OutOrStdout(), cmd.ErrOrStderr(), args[2:], parked)
			})
		},
	}
}

// printWoken counts the keys that were parked, and names the others: a mistyped one wakes nothing.
func printWoken(out, notes io.Writer, keys []string, parked []client.ParkedKey) error {
	was := make(map[string]bool, len(parked))
	for _, k := range parked {
		was[k.Key] = true
	}
	woken := 0
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		if was[key] {
			woken++
		} else if _, err := fmt.Fprintf(notes, "%s was not parked\n", printable(key)); err != nil {
			return err
		}
	}
	return printResult(out, fields{"woken": woken}, "woke %s", phrase.Plural(woken, "key"))
}

type parkedRow struct {
	Partition int    `json:"partition"`
	Key       string `json:"key"`
	RawKey    []byte `json:"key_base64,omitempty"` // of one that is not UTF-8
	LeftMS    int64  `json:"left_ms"`              // 0: until somebody wakes the key
}

func newParkedRow(k client.ParkedKey) parkedRow {
	return parkedRow{Partition: int(k.Partition), Key: k.Key, RawKey: jsonrecord.NonUTF8([]byte(k.Key)), LeftMS: k.Left.Milliseconds()}
}

func subscriptionParked(contextFile *string) *cobra.Command {
	return withJSON(&cobra.Command{
		Use: "parked TOPIC SUBSCRIPTION", Short: "List the parked keys of a shared subscription", Args: cobra.ExactArgs(2),
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) error {
			keys, err := a.ParkedKeys(ctx, args[0], args[1])
			if err != nil {
				return addListHint("trunkline subscription list "+args[0], err)
			}
			rows := xslices.Map(keys, newParkedRow)
			slices.SortFunc(rows, func(a, b parkedRow) int {
				return cmp.Or(cmp.Compare(a.Key, b.Key), cmp.Compare(a.Partition, b.Partition))
			})
			return list(cmd, "KEY\tPARTITION\tFOR", rows, func(r parkedRow) string {
				left := "until it is woken"
				if r.LeftMS > 0 {
					left = (time.Duration(r.LeftMS) * time.Millisecond).Round(time.Second).String()
				}
				return fmt.Sprintf("%s\t%d\t%s", printable(r.Key), r.Partition, left)
			})
		}),
	})
}
