package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// seekFlags say where a subscription is to go on; exactly one of the first five is set.
type seekFlags struct {
	earliest, latest bool
	offset           uint64
	time             string
	shift            int64
	partitions       []uint
	dryRun, force    bool
	discard          bool
}

func subscriptionSeek(contextFile *string) *cobra.Command {
	var flags seekFlags
	cmd := &cobra.Command{
		Use: "seek TOPIC SUBSCRIPTION", Short: "Move a subscription to another position", Args: cobra.ExactArgs(2),
		Example: `  trunkline subscription seek calls billing --to-earliest --dry-run
  trunkline subscription seek calls billing --to-time 2026-03-01T08:00:00Z
  trunkline subscription seek calls billing --to-time 90m            # go back 90 minutes
  trunkline subscription seek calls billing --partitions 3 --shift 1 # skip one record`,
		RunE: func(cmd *cobra.Command, args []string) error {
			seek, err := flags.parse(time.Now(), cmd.Flags().Changed)
			if err != nil {
				return err
			}
			return withAdmin(cmd.Context(), *contextFile, func(ctx context.Context, a *client.Admin) error {
				preview := seek
				preview.DryRun = true
				moves, err := a.SeekSubscription(ctx, args[0], args[1], preview)
				// A large discard outlasts the command's deadline. The client gives up when it makes no progress.
				if slices.ContainsFunc(moves, func(m client.CursorMove) bool { return m.Discarded > 0 }) {
					ctx = cmd.Context()
				}
				if err != nil && !seek.DryRun {
					moves = nil
				} else if !seek.DryRun {
					moves, err = a.SeekSubscription(ctx, args[0], args[1], seek)
				}
				if err != nil && len(moves) == 0 {
					return explainMissing(ctx, a, args[0], args[1], err)
				}
				if wantsJSON(cmd) {
					return errors.Join(printJSON(cmd.OutOrStdout(), cursorMoveRows(moves)), err)
				}
				return errors.Join(printMoves(cmd.OutOrStdout(), moves, topicGaps(ctx, a, args[0]), seek.DryRun), err)
			})
		},
	}
	f := cmd.Flags()
	f.BoolVar(&flags.earliest, "to-earliest", false, "move to the oldest record")
	f.BoolVar(&flags.latest, "to-latest", false, "move to the end, to receive only new records")
	f.Uint64Var(&flags.offset, "to-offset", 0, "move to this offset on each partition")
	f.StringVar(&flags.time, "to-time", "", "move to a time, like 2026-03-01T08:00:00Z or '2026-03-01 08:00' (local), or to an age, like 90m or 7d")
	f.Int64Var(&flags.shift, "shift", 0, "move forward by this many records, or back if negative")
	f.UintSliceVar(&flags.partitions, "partitions", nil, "move only on these partitions, like 0,3 (default: all)")
	f.BoolVar(&flags.dryRun, "dry-run", false, "only show what would change")
	f.BoolVar(&flags.force, "force", false, "move it even if it has consumers, which continue at the new position")
	f.BoolVar(&flags.discard, "discard", false, "move only forward, and discard the unfinished messages before the position")
	targets := []string{"to-earliest", "to-latest", "to-offset", "to-time", "shift"}
	cmd.MarkFlagsMutuallyExclusive(targets...)
	cmd.MarkFlagsOneRequired(targets...)
	return withJSON(cmd)
}

func (f *seekFlags) parse(now time.Time, given func(flag string) bool) (client.Seek, error) {
	seek := client.Seek{DryRun: f.dryRun, Shift: f.shift, Force: f.force, ForwardOnly: f.discard}
	for _, p := range f.partitions {
		seek.Partitions = append(seek.Partitions, protocol.Partition(min(p, 1<<32-1)))
	}
	switch {
	case f.earliest:
		seek.To = client.Earliest()
	case f.latest:
		seek.To = client.Latest()
	case given("to-offset"):
		seek.To = client.AtOffset(protocol.Offset(f.offset))
	case given("to-time"):
		t, err := parseTime(now, f.time)
		switch {
		case err != nil:
			return seek, fmt.Errorf("--to-time %w", err)
		case t.After(now): // a slip in the date or the zone would skip everything
			return seek, fmt.Errorf("--to-time %q is in the future (it is now %s): use --to-latest to move to the end", f.time, now.Format(time.RFC3339))
		}
		seek.To = client.AtTime(t)
	case f.shift == 0:
		return seek, errors.New("no target position given")
	}
	return seek, nil
}

func subscriptionDelete(contextFile *string) *cobra.Command {
	var drop bool
	cmd := &cobra.Command{
		Use: "delete TOPIC SUBSCRIPTION", Short: "Delete a subscription that has no consumers", Args: cobra.ExactArgs(2),
		Long: `Delete a subscription that has no consumers.

Its name is released on all partitions. A consumer that uses the name again starts a new subscription.`,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, args []string) error {
			remove := a.DeleteSubscription
			if drop {
				remove = a.DropSubscription
			}
			if _, err := remove(ctx, args[0], args[1]); err != nil {
				return explainMissing(ctx, a, args[0], args[1], err)
			}
			return printResult(cmd.OutOrStdout(), fields{"topic": args[0], "subscription": args[1]}, "deleted subscription %s of %s", args[1], args[0])
		}),
	}
	cmd.Flags().BoolVar(&drop, "drop-unsent", false, "give up the receipts, dead letters and forwards that it cannot send")
	return cmd
}

type cursorMoveRow struct {
	Partition int     `json:"partition"`
	From      *uint64 `json:"from"` // null: the partition had no cursor
	To        uint64  `json:"to"`
	Again     uint64  `json:"again,omitempty"` // finished messages of a shared subscription that are delivered again
	Kept      uint64  `json:"kept,omitempty"`
	Discarded uint64  `json:"discarded,omitempty"`
}

func cursorMoveRows(moves []client.CursorMove) []cursorMoveRow {
	rows := make([]cursorMoveRow, 0, len(moves))
	for _, m := range moves {
		r := cursorMoveRow{Partition: int(m.Partition), To: uint64(m.To), Again: m.Again, Kept: m.Kept, Discarded: m.Discarded}
		if m.Existed {
			r.From = new(uint64(m.From))
		}
		rows = append(rows, r)
	}
	return rows
}

// topicGaps returns the gaps by partition. It returns none after an error, which must not hide a seek that has succeeded.
func topicGaps(ctx context.Context, a *client.Admin, topic string) map[int]protocol.Gaps {
	gaps := map[int]protocol.Gaps{}
	if d, err := a.DescribeTopic(ctx, topic); err == nil {
		for i := range d.Partitions {
			gaps[i] = d.Partitions[i].Gaps
		}
	}
	return gaps
}

func printMoves(w io.Writer, moves []client.CursorMove, gaps map[int]protocol.Gaps, dryRun bool) error {
	err := table(w, "PARTITION\tFROM\tTO\tCHANGE", cursorMoveRows(moves), func(r cursorMoveRow) string {
		if r.From == nil {
			return fmt.Sprintf("%d\t-\t%d\t-", r.Partition, r.To)
		}
		return fmt.Sprintf("%d\t%d\t%d\t%s", r.Partition, *r.From, r.To, distance(protocol.Offset(*r.From), protocol.Offset(r.To), gaps[r.Partition]))
	})
	var again, kept, discarded uint64
	for _, m := range moves {
		again, kept, discarded = again+m.Again, kept+m.Kept, discarded+m.Discarded
	}
	if again > 0 && err == nil {
		_, err = fmt.Fprintf(w, "finished messages that this seek delivers again: %d\n", again)
	}
	if kept > 0 && err == nil {
		_, err = fmt.Fprintf(w, "earlier messages that are unfinished, and are kept unless you add --discard: %d\n", kept)
	}
	if discarded > 0 && err == nil {
		_, err = fmt.Fprintf(w, "unfinished messages that this seek discards: %d\n", discarded)
	}
	if dryRun && err == nil {
		_, err = fmt.Fprintln(w, "nothing was changed: this is a dry run")
	}
	return err
}

// distance prints how many records a cursor moves on or back.
func distance(from, to protocol.Offset, gaps protocol.Gaps) string {
	switch on, back := gaps.Count(from, to), gaps.Count(to, from); {
	case on > 0:
		return "+" + strconv.FormatUint(on, 10)
	case back > 0:
		return "-" + strconv.FormatUint(back, 10)
	}
	return "0"
}

// explainMissing adds a hint to the error for a subscription that does not exist. It may be a group, which is listed too.
func explainMissing(ctx context.Context, a *client.Admin, topic, name string, err error) error {
	if errors.Is(err, client.ErrNotFound) || !protocol.ValidName(name) {
		offsets, _ := a.GroupOffsets(ctx, topic) // without them, the general hint is enough
		if slices.ContainsFunc(offsets[topic], func(o client.GroupOffset) bool { return o.Group == name }) {
			return fmt.Errorf("%.64q is a Kafka consumer group, not a subscription: change it with a Kafka tool, such as kafka-consumer-groups.sh", name)
		}
	}
	return addListHint("trunkline subscription list "+topic, err)
}
