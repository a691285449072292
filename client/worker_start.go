package client

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/client/internal/verdicts"
	"github.com/trunkline/trunkline/protocol/wire"
)

// startState says whether the application may begin a buffered message. A last attempt begins only after the leader has
// confirmed its start, so the leader knows which messages of a crashed worker no handler has seen.
type startState uint8

const (
	startAllowed   startState = iota
	startNeeded               // the leader has not been asked
	startRequested            // the answer is outstanding
	startConfirmed
)

// advance moves the next message that the application may begin to the front of the buffer, and reports whether there is one.
//
// A confirmed message counts as begun, so it must not wait for a handler. Each requested start therefore reserves one of the calls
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
			link.poke()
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
func (l *workLink) starts(items []verdicts.Item) []verdicts.Item {
	for _, h := range l.starting {
		if id := h.l.id; h.state == buffered && h.start == startRequested && l.w.leaders[id.partition] == l {
			items = append(items, verdicts.Item{Settlement: wire.Settlement{
				Partition: id.partition, From: h.offset, Count: 1, Lease: id.lease, Verdict: wire.VerdictExtend, Millis: wire.NoMillis, Text: wire.StartText,
			}})
		}
	}
	l.starting = slices.Delete(l.starting, 0, len(l.starting))
	return items
}
