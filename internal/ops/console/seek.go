package console

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/timetext"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// seekForm moves a subscription. It has either To or Skip.
type seekForm struct {
	To        string              `json:"to"`   // start, end, an offset or a time
	Skip      *protocol.Offset    `json:"skip"` // the offset of the record at the cursor
	Partition *protocol.Partition `json:"partition"`
	Rewind    bool                `json:"rewind_only"` // partitions that are before the position stay where they are
	Discard   bool                `json:"discard"`
	Force     bool                `json:"force"`
	DryRun    bool                `json:"dry_run"`
}

// seekResult says what a seek did, or would do.
type seekResult struct {
	Partitions int    `json:"partitions"` // that move
	Skipped    uint64 `json:"skipped"`    // offsets, of which a shared subscription may have finished some
	Replayed   uint64 `json:"replayed"`
	Blocked    int    `json:"blocked"` // always 0; kept for compatibility
}

func (f *seekForm) seek() (client.Seek, error) {
	seek := client.Seek{Force: f.Force, DryRun: true, ForwardOnly: f.Discard}
	if f.Partition != nil {
		seek.Partitions = []protocol.Partition{*f.Partition}
	}
	offset, offsetErr := strconv.ParseUint(f.To, 10, 64)
	at, timeErr := timetext.ParseTime(f.To, nil)
	switch {
	case f.Skip != nil && (f.To != "" || f.Partition == nil):
		return seek, badRequestf("skip needs partition, and excludes to")
	case f.Skip != nil:
		seek.To, seek.ForwardOnly = client.AtOffset(*f.Skip+1), true
	case f.To == "start":
		seek.To = client.Earliest()
	case f.To == "end":
		seek.To = client.Latest()
	case offsetErr == nil:
		seek.To = client.AtOffset(protocol.Offset(offset))
	case timeErr != nil:
		return seek, badRequestf("to: %.40q is neither start, end, an offset nor a time like 2026-03-01T08:00:00Z", f.To)
	case at.After(time.Now()): // a slip in the date or the zone would skip everything
		return seek, badRequestf("to: %s is in the future", f.To)
	default:
		seek.To = client.AtTime(at)
	}
	return seek, nil
}

func seekSubscription(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	return seekWith(ctx, r, r.PathValue("subscription"), s.client.Admin().SeekSubscription)
}

// seekGroup takes the name from the query, because that of a Kafka group may be any text.
func seekGroup(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	return seekWith(ctx, r, r.URL.Query().Get("name"), s.client.Admin().SeekGroup)
}

type seekFunc func(ctx context.Context, topic, name string, seek client.Seek) ([]client.CursorMove, error)

func seekWith(ctx context.Context, r *http.Request, name string, move seekFunc) (any, error) {
	var f seekForm
	if err := decodeBody(r, &f); err != nil {
		return nil, err
	}
	seek, err := f.seek()
	if err != nil {
		return nil, err
	}
	topic := r.PathValue("topic")
	moves, err := move(ctx, topic, name, seek)
	if err != nil {
		return nil, err
	}
	if f.Skip != nil && moves[0].From != *f.Skip {
		return nil, protocol.Errorf(protocol.CodeTooLate, "nothing was skipped, because the subscription is now at offset %d", moves[0].From)
	}
	if offset, err := strconv.ParseUint(f.To, 10, 64); err == nil && slices.ContainsFunc(moves, func(m client.CursorMove) bool { return uint64(m.To) < offset }) {
		return nil, badRequestf("to: offset %d is beyond the end of a partition; use end, or a time like 2026-03-01T08:00:00Z", offset)
	}
	// Only the partitions that move are changed, so that the consumers of the others are not interrupted.
	moves = slices.DeleteFunc(moves, func(m client.CursorMove) bool {
		return m.Existed && m.To == m.From && m.Again == 0 || f.Rewind && m.To > m.From
	})
	if seek.DryRun = f.DryRun; !f.DryRun && len(moves) > 0 {
		seek.Partitions = xslices.Map(moves, func(m client.CursorMove) protocol.Partition { return m.Partition })
		moves, err = move(ctx, topic, name, seek)
	}
	out := seekResult{Partitions: len(moves)}
	for _, m := range moves {
		out.Skipped += uint64(max(m.To, m.From) - m.From)
		out.Replayed += max(uint64(max(m.To, m.From)-m.To), m.Again)
	}
	if f.DryRun {
		return unaudited{out}, err
	}
	return out, err
}
