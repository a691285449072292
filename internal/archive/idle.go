package archive

import (
	"context"
	"fmt"
	"time"
)

const (
	// IdleEvery is how often a cluster that does not change confirms that.
	IdleEvery = 30 * time.Second
	idleName  = "idle"
)

// idle is the document that tells an idle cluster from a backup that has stopped.
type idle struct {
	Cut     uint64 `json:"cut"`
	CutMs   int64  `json:"cut_time"`
	UntilMs int64  `json:"until"`
}

// ConfirmIdle records that nothing has changed between the latest cut and a time.
func (a *Archive) ConfirmIdle(ctx context.Context, latest *Cut, until time.Time) error {
	return a.PutDocument(ctx, idleName, idle{latest.Seq, latest.TimeMs, until.UnixMilli()})
}

// readIdle returns the zero value if nothing is confirmed.
func (a *Archive) readIdle(ctx context.Context) (confirmed idle, err error) {
	if err = a.GetDocument(ctx, idleName, &confirmed); IsDamage(err) {
		return idle{}, nil
	}
	return confirmed, err
}

// CompleteUntil returns the time, in Unix milliseconds, up to which the latest cut is known to have all changes.
func (a *Archive) CompleteUntil(ctx context.Context, latest *Cut) (int64, error) {
	confirmed, err := a.readIdle(ctx)
	if confirmed.Cut != latest.Seq || confirmed.CutMs != latest.TimeMs {
		return latest.TimeMs, err
	}
	return max(latest.TimeMs, confirmed.UntilMs), nil
}

// latestUnlessLost fails if the store has had a later cut than its latest.
func (a *Archive) latestUnlessLost(ctx context.Context) (*Cut, error) {
	confirmed, err := a.readIdle(ctx)
	if err != nil {
		return nil, err
	}
	latest, err := a.Latest(ctx)
	if err == nil && confirmed.Cut > latest.Seq && confirmed.CutMs > latest.TimeMs {
		return nil, fmt.Errorf("the latest cut is lost, so choose a time up to %s: %w",
			latest.Time().Format(time.RFC3339Nano), &ObjectError{CutName(confirmed.Cut), ErrMissing})
	}
	return latest, err
}
