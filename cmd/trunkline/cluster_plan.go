package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// movingRow is a move under way.
type movingRow struct {
	moveRow
	Leader    uint64 `json:"leader"`
	Step      string `json:"step"`
	SinceMS   int64  `json:"since_ms"`
	Entries   uint64 `json:"entries"`
	Copied    uint64 `json:"entries_copied"`
	Bytes     uint64 `json:"bytes"`
	BytesHere uint64 `json:"bytes_copied"`
}

// stepRow is something that comes next.
type stepRow struct {
	Action    string `json:"action"`
	Topic     string `json:"topic,omitempty"`
	Partition uint32 `json:"partition"`
	Add       uint64 `json:"add"`
	Remove    uint64 `json:"remove"`
	Broker    uint64 `json:"broker"`
	Reason    string `json:"reason"`
}

type planReport struct {
	Moves   []movingRow `json:"moves"`
	Next    []stepRow   `json:"next"`
	LeftOut int         `json:"left_out"`
	Notes   []string    `json:"notes"`
	Planner uint64      `json:"planner"`
	Guessed bool        `json:"guessed"`
	Silent  []uint64    `json:"silent"`
}

func clusterPlan(contextFile *string) *cobra.Command {
	return withJSON(&cobra.Command{
		Use: "plan", Short: "Show replica moves in progress, planned moves, and what blocks the rest", Args: cobra.NoArgs,
		RunE: adminRunE(contextFile, func(ctx context.Context, a *client.Admin, cmd *cobra.Command, _ []string) error {
			plan, err := a.ClusterPlan(ctx)
			if err != nil {
				return err
			}
			names, err := topicNames(ctx, a)
			if err != nil {
				return err
			}
			r := newPlanReport(plan, names)
			if wantsJSON(cmd) {
				r.Notes, r.Silent = orEmpty(r.Notes), orEmpty(r.Silent)
				return printJSON(cmd.OutOrStdout(), r)
			}
			return r.print(cmd.OutOrStdout())
		}),
	})
}

// topicNames returns the name of each topic, and of what stands for the cluster's metadata.
func topicNames(ctx context.Context, a *client.Admin) (map[protocol.TopicID]string, error) {
	topics, err := a.ListTopics(ctx)
	if err != nil {
		return nil, err
	}
	names := map[protocol.TopicID]string{0: phrase.Metadata}
	for _, t := range topics {
		names[t.ID] = t.Name
	}
	return names, nil
}

func newPlanReport(p *client.Plan, names map[protocol.TopicID]string) planReport {
	r := planReport{Moves: []movingRow{}, Next: []stepRow{}, LeftOut: p.LeftOut, Notes: p.Notes, Planner: uint64(p.Planner), Guessed: p.Guessed}
	for _, m := range p.Moves {
		r.Moves = append(r.Moves, movingRow{
			moveRow: newMoveRow(m.Move, names), Leader: uint64(m.Leader), Step: m.Step, SinceMS: m.Since.Milliseconds(),
			Entries: m.Last, Copied: m.Match, Bytes: m.Bytes, BytesHere: m.Copied,
		})
	}
	for _, s := range p.Next {
		row := stepRow{s.Action, s.Topic, uint32(s.Partition), uint64(s.Add), uint64(s.Remove), uint64(s.Broker), s.Reason}
		if row.Topic == "" && s.Action != "retire" {
			row.Topic = phrase.Metadata
		}
		r.Next = append(r.Next, row)
	}
	for _, b := range p.Silent {
		r.Silent = append(r.Silent, uint64(b))
	}
	return r
}

// print writes the report for people.
func (r planReport) print(w io.Writer) error {
	var text strings.Builder
	text.WriteString("In progress: ")
	if len(r.Moves) == 0 {
		text.WriteString("no moves.\n")
	} else {
		fmt.Fprintf(&text, "%s.\n", phrase.Plural(len(r.Moves), "move"))
		if err := table(&text, "MOVE\tPARTITION\tTO\tFROM\tENTRIES\tBYTES\tFOR\tSTEP", r.Moves, movingRow.line); err != nil {
			return err
		}
	}
	text.WriteString("\nNext: ")
	if len(r.Next) == 0 {
		text.WriteString("nothing is planned.\n")
	}
	for i, s := range r.Next {
		if i == 0 {
			text.WriteString("in this order, a few at a time (moves.concurrent, moves.per_broker):\n")
		}
		fmt.Fprintf(&text, "  %s, because %s\n", health.Step(client.PlannedStep{
			Action: s.Action, Topic: s.Topic, Partition: protocol.Partition(s.Partition), Add: protocol.BrokerID(s.Add), Remove: protocol.BrokerID(s.Remove), Broker: protocol.BrokerID(s.Broker),
		}), s.Reason)
	}
	if r.LeftOut > 0 {
		fmt.Fprintf(&text, "  and at least %d more\n", r.LeftOut)
	}
	for _, n := range r.Notes {
		fmt.Fprintf(&text, "\n%s\n", n)
	}
	if r.Guessed {
		fmt.Fprintf(&text, "\nThe metadata leader, which plans the moves, did not respond: the next steps are an estimate by broker %d.\n", r.Planner)
	}
	if len(r.Silent) > 0 {
		fmt.Fprintf(&text, "\nThere is no answer from %s, so the progress of moves led from there is unknown.\n", phrase.Brokers(r.Silent))
	}
	_, err := io.WriteString(w, text.String())
	return err
}

func (r movingRow) line() string {
	entries, bytes, since, step := "?", "?", "?", "its leader did not respond"
	if r.Leader != 0 {
		entries, bytes = "-", "-"
		if r.Add != 0 {
			entries = fmt.Sprintf("%d of %d", r.Copied, r.Entries)
			bytes = fmt.Sprintf("%v of %v", phrase.Size(r.BytesHere), phrase.Size(r.Bytes))
		}
		since, step = (time.Duration(r.SinceMS) * time.Millisecond).Round(time.Second).String(), r.Step
	}
	if r.Undo {
		step = "being cancelled: " + step
	}
	return fmt.Sprintf("%d\t%s\t%s\t%s\t%s\t%s\t%s\t%s", r.ID, phrase.Partition(r.Topic, r.Partition), orNone(r.Add), orNone(r.Remove), entries, bytes, since, step)
}
