package archiver

import (
	"context"
	"encoding/json"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// outage is what a broker must remember if it restarts while the store is down. It is zero while the archive works.
type outage struct {
	Location     string
	Cut, CutTime uint64
	BehindMs     int64 // the Unix time of the oldest change that is not archived, or 0
}

func (a *Archiver) loadOutage() {
	if json.Unmarshal(a.cfg.Saved, &a.saved) != nil || a.saved.Location != a.cfg.Location {
		return
	}
	a.status.Cut, a.status.CutTime = a.saved.Cut, a.saved.CutTime
	if a.saved.BehindMs > 0 {
		a.behind = time.UnixMilli(a.saved.BehindMs)
	}
}

// saveOutages writes only when an outage begins, changes or ends. It runs apart, so that a slow disk delays no lease.
func (a *Archiver) saveOutages(ctx context.Context) {
	for wait.For(ctx, wait.Aligned(2*roundEvery)) {
		if current := a.currentOutage(); current != a.saved && a.cfg.Save(encode(current)) == nil {
			a.saved = current
		}
	}
}

func (a *Archiver) currentOutage() outage {
	a.mu.Lock()
	defer a.mu.Unlock()
	lasts := func(since time.Time) bool { return !since.IsZero() && time.Since(since) > a.cfg.Interval+tolerance }
	if !lasts(a.behind) && !lasts(a.failing) {
		return outage{}
	}
	return outage{a.cfg.Location, a.status.Cut, a.status.CutTime, max(0, a.behind.UnixMilli())}
}
