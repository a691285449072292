package client

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/client/internal/verdicts"
	"github.com/trunkline/trunkline/protocol/wire"
)

// reportDelay is how long after its start an attempt is reported as begun. Small jobs are settled by then and cost no report, and the handler
// has had time to reach its first instruction even on a busy machine.
const reportDelay = 50 * time.Millisecond

// startState says whether the application may begin a buffered message. A message whose previous worker was lost begins only after the leader
// has confirmed its start, so the leader can find a message that crashes its worker before the report.
type startState uint8

const (
	startAllowed   startState = iota
	startNeeded               // the leader has not been asked
	startRequested            // the answer is outstanding
	startConfirmed
)

// advance moves the next message that the application may begin to the front of the buffer, and reports whether there is one.
//
// A crash makes a confirmed message a suspect, so it must not wait for a handler. Each requested start therefore reserves one of the calls
// that wait, and other messages go only to calls that are not reserved. Called with mu held.
func (w *Worker) advance(now time.Time) bool {
	reserved := 0
	for n, j := range w.ready { // starts are requested in this order, so none follows the message at which the loop ends
		h := j.held
		if h.start == startConfirmed || h.state == lost || now.After(h.l.until) { // pop drops the last two
			return w.moveToFront(n)
		}
		if h.start == startAllowed {
			return (reserved == 0 || reserved < w.waiting) && w.moveToFront(n)
		}
		link := w.leaders[h.l.id.partition]
		if link == nil || !link.live { // a partition without a leader must not hold up the others
			continue
		}
		if h.start == startNeeded {
			if reserved >= w.waiting {
				return false
			}
			h.start, link.starting = startRequested, append(link.starting, h)
			link.wakeWriter()
		}
		reserved++
	}
	return false
}

func (w *Worker) moveToFront(n int) bool {
	j := w.ready[n]
	copy(w.ready[1:], w.ready[:n])
	w.ready[0] = j
	return true
}

// starts appends the requests that have not been sent. Called with mu held.
func (l *workStream) starts(items []verdicts.Item) []verdicts.Item {
	for _, h := range l.starting {
		if h.state == buffered && h.start == startRequested && l.w.leaders[h.l.id.partition] == l {
			items = appendExtend(items, h, wire.StartText, true)
		}
	}
	l.starting = slices.Delete(l.starting, 0, len(l.starting))
	return items
}

// began schedules the report of an attempt. If the report is lost or there is no stream, the next renewal replaces it. Called with mu held.
func (w *Worker) began(h *heldJob, now time.Time) {
	h.report = now.Add(reportDelay)
	if l := w.leaders[h.l.id.partition]; l != nil && l.live {
		if l.begun = append(l.begun, h); len(l.begun) == 1 {
			l.wakeWriter()
		}
	}
}

// reports appends the reports that are due. Called with mu held.
func (l *workStream) reports(items []verdicts.Item, now time.Time) []verdicts.Item {
	if len(l.begun) == 0 || now.Before(l.begun[0].report) { // emptying the list sooner would make every small job wake the writer
		return items
	}
	n := 0
	for _, h := range l.begun {
		if h.state == taken && l.w.leaders[h.l.id.partition] == l {
			if now.Before(h.report) {
				break
			}
			items = appendExtend(items, h, wire.BegunText, true)
		}
		n++
	}
	l.begun = slices.Delete(l.begun, 0, n)
	return items
}
