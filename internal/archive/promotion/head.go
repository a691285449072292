package promotion

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// listEvery is how often a Head lists the cuts. That costs more than asking for the next, but finds lost ones.
	listEvery = 10 * time.Second
	// maxSteps is how many cuts a Head reads one by one before it skips to the latest.
	maxSteps = 4
	// maxFences bounds Timeline.Fences.
	maxFences = 4096
)

// Head tracks the latest cut of an archive. It is not safe for concurrent use.
type Head struct {
	Archive *archive.Archive
	// Cut and Timeline are nil until Refresh has succeeded.
	Cut      *archive.Cut
	Timeline *archive.Timeline

	state  *archive.State // at Cut, or nil
	listed time.Time
}

// Refresh moves to the latest cut. If that is damaged, Cut is as [archive.Archive.Tip] describes, and State fails.
func (h *Head) Refresh(ctx context.Context) error {
	for i := 0; i < maxSteps && h.Cut != nil; i++ {
		c, err := h.Archive.Cut(ctx, h.Cut.Seq+1)
		if errors.Is(err, archive.ErrMissing) && time.Since(h.listed) < listEvery {
			return nil
		} else if err != nil && !archive.IsDamage(err) {
			return err
		} else if err != nil || !c.Follows(h.Cut) || c.Timeline == nil && c.TimelineSeq != h.Cut.TimelineSeq {
			break
		}
		h.move(c, cmp.Or(c.Timeline, h.Timeline))
	}
	tip, err := h.Archive.Tip(ctx)
	if err != nil {
		return err
	}
	if h.Cut != nil && (tip.Cut.Seq != h.Cut.Seq || tip.Cut.TimeMs != h.Cut.TimeMs) { // A stand-in for a damaged cut must not enter the state.
		h.state = nil
	}
	h.Cut, h.Timeline, h.listed = tip.Cut, tip.Timeline, time.Now()
	return nil
}

// Unchanged reports, with a single request, whether the archive still ends with the number of Cut.
func (h *Head) Unchanged(ctx context.Context) bool {
	seq, err := h.Archive.Head(ctx)
	return err == nil && h.Cut != nil && seq == h.Cut.Seq
}

// move advances to the next cut.
func (h *Head) move(c *archive.Cut, t *archive.Timeline) {
	if h.Cut, h.Timeline = c, t; h.state != nil {
		h.state = h.state.Next(c)
	}
}

// State returns the state at Cut. After the first call, it usually needs no request.
func (h *Head) State(ctx context.Context) (_ *archive.State, err error) {
	if h.state == nil {
		h.state, err = h.Archive.State(ctx, h.Cut.Seq)
	}
	return h.state, err
}

// Begin publishes, as the cut after Cut, a timeline in which some brokers of a site continue from parent. The caller
// sets the ID of t, and may set its RevokedThrough.
func (h *Head) Begin(ctx context.Context, t archive.Timeline, parent *archive.State, site Site, brokers []protocol.BrokerID) (*archive.Timeline, error) {
	t.Site, t.TimeMs = site.Name, time.Now().UnixMilli()
	for _, broker := range brokers {
		m := site.Report(broker).Member
		if m.Broker == 0 {
			return nil, fmt.Errorf("broker %d of site %s has not reported", broker, site.Name)
		}
		m.DirID = DirID(m.DirID, t.ID)
		t.Members = append(t.Members, m)
	}
	t.Fences = append(slices.Clone(h.Timeline.Fences), h.Timeline.ID)
	for _, m := range h.Timeline.Members {
		t.Fences = append(t.Fences, m.DirID)
	}
	t.Fences = t.Fences[max(0, len(t.Fences)-maxFences):]
	completeMs, err := h.Archive.CompleteUntil(ctx, h.Cut)
	if err != nil {
		return nil, err
	}
	c, err := archive.NewTimeline(&archive.State{Cut: h.Cut, Timeline: h.Timeline, CompleteMs: completeMs}, parent, t)
	if err == nil {
		err = h.Archive.Publish(ctx, c)
	}
	if err != nil {
		return nil, err
	}
	h.move(c, c.Timeline)
	return c.Timeline, nil
}
