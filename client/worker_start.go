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
)

// advance moves the first message that needs no confirmation any more to the front of the buffer, and reports whether there is
// one. It requests one start for each call that waits, and no more: a confirmed message counts as begun. Called with mu held.
func (w *Worker) advance(now time.Time) bool {
	requested := 0
	for n, j := range w.ready {
		h := j.held
		if h.start == startAllowed || h.state == lost || now.After(h.l.until) { // pop drops the last two
			copy(w.ready[1:], w.ready[:n])
			w.ready[0] = j
			return true
		}
		link := w.leaders[h.l.id.partition]
		if link == nil || !link.live { // a partition without a leader must not hold up the others
			continue
		}
		if h.start == startNeeded {
			if requested >= w.waiting { // starts are requested in order, so none behind this one was
				break
			}
			h.start, link.starting = startRequested, append(link.starting, h)
			link.poke()
		}
		requested++
	}
	return false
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
