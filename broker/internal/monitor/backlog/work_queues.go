package backlog

import (
	"fmt"
	"time"

	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/state"
)

// nearlyFull is how many messages may be open before that is a trouble: at state.MaxOpenJobs no other ones are handed out.
const nearlyFull = state.MaxOpenJobs / 10 * 9

// watchWorkers counts how long a shared subscription has not got on. That its oldest message waits says nothing: it may be delayed or parked,
// and does not hold up others.
func (w *Watcher) watchWorkers(k cursorKey, n, old *cursorLag, q queue.Status, t state.QueueStats, elapsed time.Duration) {
	n.delivered = q.Delivered
	open := t.Held + t.Letters
	switch {
	case q.PublishError != "" && t.Letters > 0:
		n.reason = fmt.Sprintf("%d messages have ended, and their dead letters or receipts cannot be sent: %s", t.Letters, q.PublishError)
	case q.Blocked != "":
		n.reason, n.blocked = q.Blocked, true
	case t.ParkedKeys >= nearlyFull:
		n.reason = fmt.Sprintf("%d keys are parked; at %d no more can be", t.ParkedKeys, state.MaxOpenJobs)
	case open >= nearlyFull:
		n.reason = fmt.Sprintf("%d messages are leased or wait for their dead letters or receipts; at %d no new ones are handed out", open, state.MaxOpenJobs)
	case t.Delayed >= state.MaxRetries/10*9:
		n.reason = fmt.Sprintf("%d messages wait for a retry; at %d no new ones are handed out", t.Delayed, state.MaxRetries)
	case q.Ready > 0 && old != nil && old.delivered == q.Delivered:
		if n.consumer = w.consumer(k); n.consumer != "" {
			n.reason = "its workers take no messages, although some are ready"
		}
	}
	if n.reason != "" && old != nil {
		n.stalledFor = old.stalledFor + elapsed
	}
}
