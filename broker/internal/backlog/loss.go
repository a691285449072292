package backlog

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// lossMemory is how long a loss is still reported after the subscription has moved past it.
const lossMemory = 10 * time.Minute

// loss says that retention removed records that a subscription had not acknowledged.
type loss struct {
	below       protocol.Offset // the start of the log when it was last seen; 0: there is no loss to report
	first, last time.Time       // when it was seen
	removed     uint64          // Queue.Removed at the last look
}

// watchRetention updates the loss of a subscription. A shared one moves its cursor past a gap at once, so its count of removed messages is
// compared too.
func (w *Watcher) watchRetention(k cursorKey, l loss, cursor, start protocol.Offset, now time.Time) loss {
	q, _ := w.cfg.Queue(k.tp, k.subscription)
	switch {
	case cursor < start || q.Removed > l.removed:
		if l.below == 0 {
			l.first = now
		}
		l.below, l.last = start, now
	case now.Sub(l.last) >= lossMemory:
		l = loss{}
	}
	l.removed = q.Removed
	return l
}

// Lost returns the subscriptions that have lost records to retention, the longest first, and how many there are.
func (w *Watcher) Lost() (worst []Held, total int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for k, l := range w.losses {
		if l.below > 0 {
			worst = append(worst, Held{TP: k.tp, Subscription: k.subscription, Cursor: l.below, For: w.looked.Sub(l.first),
				Why: fmt.Sprintf("%s below offset %d", protocol.RetentionLoss, l.below)})
		}
	}
	slices.SortFunc(worst, func(a, b Held) int {
		return cmp.Or(cmp.Compare(b.For, a.For), cmp.Compare(a.Subscription, b.Subscription),
			cmp.Compare(a.TP.Topic, b.TP.Topic), cmp.Compare(a.TP.Partition, b.TP.Partition))
	})
	return worst[:min(len(worst), maxNamed)], len(worst)
}
