package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/archive/promotion"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/protocol"
)

// archiveSummary is the output of "archive status".
type archiveSummary struct {
	Cluster    string              `json:"cluster"`
	Site       string              `json:"site"`
	SealedFor  string              `json:"sealed_for,omitempty"`
	Timeline   uint32              `json:"timeline"`
	Brokers    []protocol.BrokerID `json:"brokers"`
	Cut        uint64              `json:"cut"`
	Restorable archivePeriod       `json:"restorable"`
	Gaps       []archivePeriod     `json:"gaps"`
	Lost       *archivePeriod      `json:"lost,omitempty"`
	Topics     []string            `json:"topics"`
	Excluded   []string            `json:"excluded"`
	Standbys   []promotion.Site    `json:"standbys"`
}

type archivePeriod struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

func newArchivePeriod(fromMs, toMs int64) archivePeriod {
	return archivePeriod{time.UnixMilli(fromMs).UTC(), time.UnixMilli(toMs).UTC()}
}

func (p archivePeriod) String() string { return archiveTime(p.From) + " to " + archiveTime(p.To) }

func (p archivePeriod) length() time.Duration { return p.To.Sub(p.From) }

const maxGapsShown = 16

func archiveStatus() *cobra.Command {
	return withJSON(&cobra.Command{
		Use: "status URL", Short: "Show which moments can be restored, and which site is active", Args: cobra.ExactArgs(1),
		Long: `Show which moments can be restored, and which site is active.

A running cluster extends the latest moment at least every 30 s, even if it is idle. If that moment is older, the backup has
stopped, and "trunkline cluster health" says why.`,
		Example: "  trunkline archive status s3://backups/calls",
		RunE: func(cmd *cobra.Command, args []string) error {
			a, err := openArchive(cmd, args[0])
			if err != nil {
				return err
			}
			summary, err := summariseArchive(cmd.Context(), a)
			if err != nil {
				return err
			}
			if wantsJSON(cmd) {
				return printJSON(cmd.OutOrStdout(), summary)
			}
			return summary.print(cmd.OutOrStdout())
		},
	})
}

func summariseArchive(ctx context.Context, a *archive.Archive) (*archiveSummary, error) {
	state, err := a.State(ctx, 0)
	if err != nil {
		return nil, err
	}
	head, timeline := state.Cut, state.Timeline
	periods, err := a.Periods(ctx)
	if err != nil {
		return nil, err
	}
	if stamped := slices.IndexFunc(periods, func(p archive.Period) bool { return p.FromMs > head.TimeMs }); stamped > 0 && head.ClockSteps > 0 {
		periods = periods[:stamped] // The others are from a clock that was ahead.
	}
	s := &archiveSummary{
		Cluster: timeline.Cluster, Site: timeline.Site, SealedFor: head.SealedFor, Timeline: timeline.Number, Brokers: head.Brokers,
		Cut: head.Seq, Restorable: newArchivePeriod(periods[0].FromMs, periods[len(periods)-1].ToMs),
		Gaps: []archivePeriod{}, Topics: []string{}, Excluded: []string{},
	}
	if timeline.Forced && timeline.Parent != 0 {
		s.Lost = new(newArchivePeriod(timeline.ParentTimeMs, timeline.TimeMs))
	}
	for i, p := range periods[1:] {
		if p.FromMs > periods[i].ToMs+1 {
			s.Gaps = append(s.Gaps, newArchivePeriod(periods[i].ToMs, p.FromMs))
		}
	}
	for _, g := range state.Groups {
		if g.Topic != "" && g.Partition == 0 {
			s.Topics = append(s.Topics, g.Topic)
		}
		if g.Excluded {
			s.Excluded = append(s.Excluded, g.Name())
		}
	}
	slices.Sort(s.Topics)
	slices.Sort(s.Excluded)
	sites, err := promotion.Sites(ctx, a)
	s.Standbys = orEmpty(slices.DeleteFunc(sites, func(site promotion.Site) bool { return site.Name == s.Site }))
	return s, err
}

func (s *archiveSummary) print(w io.Writer) error {
	var text strings.Builder
	line := func(label, format string, args ...any) {
		fmt.Fprintf(&text, "%-13s%s\n", label+":", printable(fmt.Sprintf(format, args...)))
	}
	line("Cluster", "%s, with %s on %s", s.Cluster, phrase.Plural(len(s.Topics), "topic"), phrase.Brokers(s.Brokers))
	line("Active site", "%s (timeline %d)", s.Site, s.Timeline)
	for _, site := range s.Standbys {
		for _, text := range describeStandby(site, time.Now()) {
			line("Standby", "%s", text)
		}
	}
	if s.SealedFor != "" {
		line("Switching", "to site %s", s.SealedFor)
	}
	line("Restorable", "%v (%v ago, cut %d)", s.Restorable, max(0, time.Since(s.Restorable.To)).Round(time.Second), s.Cut)
	longest := slices.SortedStableFunc(slices.Values(s.Gaps), func(a, b archivePeriod) int { return cmp.Compare(b.length(), a.length()) })
	for _, gap := range longest[:min(len(longest), maxGapsShown)] {
		line("Except", "%v, when no cut succeeded (%v)", gap, gap.length().Round(time.Second))
	}
	if len(longest) > maxGapsShown {
		line("Except", "%s, which --json lists", phrase.Plural(len(longest)-maxGapsShown, "shorter gap"))
	}
	if s.Lost != nil {
		line("Lost", "the changes from %v, by a forced promotion", s.Lost)
	}
	if len(s.Excluded) > 0 {
		line("Outdated", "%s, which were unavailable", strings.Join(s.Excluded, ", "))
	}
	_, err := io.WriteString(w, text.String())
	return err
}
