package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/protocol"
)

// deletionMargin is more than a partition can accept in the moment between the last cut before its deletion and the
// deletion itself.
const deletionMargin = 10_000_000

func endsFile(work string, cut uint64) string {
	return filepath.Join(work, fmt.Sprintf("ends-%d.json", cut))
}

// findIssued tells the import above which offsets a topic must continue under its old name, as far as the archive knows.
// Every topic that has had the name since the cut counts. It also reports whether the cut has the last state in which
// the topic was in service.
func (r *topicRestore) findIssued(cmd *cobra.Command, cut *archive.Cut, work string, exists bool) (isLast bool, _ error) {
	lastCuts, err := r.lastCuts(cmd.Context(), cut, exists)
	if err != nil {
		return false, err
	}
	issued, unknown := map[protocol.Partition]protocol.Offset{}, []protocol.Partition{}
	for _, seq := range lastCuts {
		ends, err := r.endsAt(cmd, seq, work)
		if err != nil {
			return false, err
		}
		for p, end := range ends.Next {
			issued[p] = max(issued[p], end+deletionMargin)
		}
		unknown = append(unknown, ends.Unknown...)
		isLast = seq == cut.Seq && !ends.Held && len(ends.Unknown) == 0
	}
	for _, p := range unknown {
		delete(issued, p)
	}
	r.options.Issued = issued
	return isLast, nil
}

// lastCuts returns, in order, the last cut before each deletion of the topic since a cut. It returns none if the archive
// may lack records of one of those topics. exists says that the cluster has a topic of that name, which is the target.
func (r *topicRestore) lastCuts(ctx context.Context, since *archive.Cut, exists bool) (cuts []uint64, _ error) {
	head, err := r.archive.Latest(ctx)
	if err != nil {
		return nil, err
	}
	archived, err := r.existsAt(ctx, head)
	if err != nil || archived && !exists { // its deletion is not archived, or it lives in another cluster
		return nil, err
	}
	for c, err := range r.archive.Deletions(ctx, head) {
		switch {
		case err != nil:
			return nil, err
		case c.Seq <= since.Seq:
			return cuts, nil
		case !slices.Contains(c.Deleted, r.name):
		case slices.ContainsFunc(c.Gaps, func(g archive.Gap) bool { return g.Cut == c.Seq || g.ToMs == c.TimeMs }):
			return nil, nil
		default:
			cuts = slices.Insert(cuts, 0, c.Seq-1)
		}
	}
	return cuts, nil
}

func (r *topicRestore) endsAt(cmd *cobra.Command, cut uint64, work string) (ends archive.TopicEnds, _ error) {
	file := endsFile(work, cut)
	if _, err := os.Stat(file); err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "finding the offsets that %s has issued later\n", r.name)
		if err := r.replay(cmd, cut, work); err != nil {
			return ends, err
		}
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return ends, err
	}
	return ends, json.Unmarshal(text, &ends)
}
