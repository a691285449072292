package clients

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/worker"
)

// workChecker checks a shared subscription by what its workers report, in the order in which they did (package worker), and in the end by its log, dead
// letters and receipts (work_final.go):
//
//	no attempt at a message is handed to two workers, and attempts are counted on, whoever leads
//	a message stays with who has it for at least half of a lease, which is what a worker has left when it gets one
//	nothing is handed out after a verdict that ends it was committed, or before its time
//
// Safe for concurrent use. Memory: about 200 bytes a message.
type workChecker struct {
	lease time.Duration
	*fault.Tally
	timeline timeline

	mu       sync.Mutex
	clock    int64             // counts reports; guarded by mu, like all below
	messages map[spot]*chore   // that were handed out
	late     map[int]time.Time // until when a client may report late, since it stood still
	parked   []string          // keys to be woken
	open     map[int]int       // by client: messages that it has

	toCancel, toReschedule []spot // chosen, and not requested yet
	changes                map[spot]*change
}

// spot is the place of a message.
type spot struct {
	partition int32
	offset    int64
}

func (s spot) String() string { return fmt.Sprintf("partition %d offset %d", s.partition, s.offset) }

// chore is a message of a shared subscription: the attempts at it, in the order in which workers reported them.
type chore struct{ stints []*stint }

// stint is one attempt, as one worker saw it.
type stint struct {
	client, attempt int
	order, ruled    int64 // places among the reports: when it was handed out, and when the worker was about to say how it ended; 0: never
	at, since       int64 // Unix ms, as in worker.Report
	settled         int64 // Unix ms: when the worker learned whether its verdict counted; 0: never
	verdict         worker.Verdict
	committed       bool
	tardy           bool // told late: when it was handed out is not known
}

func newWorkChecker(lease time.Duration, t *fault.Tally) *workChecker {
	return &workChecker{
		lease: lease, Tally: t, messages: map[spot]*chore{}, late: map[int]time.Time{}, open: map[int]int{}, changes: map[spot]*change{},
	}
}

// take notes a report of a worker.
func (b *workChecker) take(r worker.Report) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.clock++
	b.timeline.take(r, time.Now().UnixMilli())
	at := spot{r.Partition, r.Offset}
	switch r.What {
	case worker.Handed:
		b.handed(at, r)
	case worker.Gone:
		if r.Text != "" && b.open[r.Client] > 0 {
			b.Count("killed_at_work", 1)
		}
	case worker.Ruling:
		b.open[r.Client]--
		s := b.messages[at].of(r)
		s.ruled, s.verdict = b.clock, r.Verdict
		b.Count(string(r.Verdict), 1)
		if r.Verdict == worker.Park {
			b.parked = append(b.parked, r.Text)
		}
	case worker.Ruled:
		s := b.messages[at].of(r)
		s.committed, s.settled = true, r.At
	case worker.TooLate:
		b.messages[at].of(r).settled = r.At
		b.Count("too_late", 1)
	}
}

// of returns the attempt that a report is about.
func (c *chore) of(r worker.Report) *stint {
	for _, s := range slices.Backward(c.stints) {
		if s.client == r.Client && s.attempt == r.Attempt {
			return s
		}
	}
	return &stint{}
}

// handed judges a message that a worker got. b.mu is held.
func (b *workChecker) handed(at spot, r worker.Report) {
	if r.Text != "" {
		b.Violation("%v: %s", at, r.Text)
	}
	c := b.messages[at]
	if c == nil {
		c = &chore{}
		b.messages[at] = c
	}
	s := &stint{client: r.Client, attempt: r.Attempt, order: b.clock, at: r.At, since: r.Since, tardy: time.Now().Before(b.late[r.Client])}
	for _, before := range c.stints {
		if wrong := b.wrong(before, s); wrong != "" {
			b.Violation("%v: attempt %d is with client %d, %s: %v", at, s.attempt, s.client, wrong, c)
			break
		}
	}
	c.stints = append(c.stints, s)
	b.open[r.Client]++
	b.Count("handed", 1)
	if r.Attempt > 1 {
		b.Count("retried", 1)
	}
}

// wrong returns why an attempt cannot follow one that was reported before it, "" if it can. b.mu is held.
func (b *workChecker) wrong(before, s *stint) string {
	switch {
	case before.attempt == s.attempt && before.verdict != worker.Park && (s.tardy || before.tardy && !before.committed):
		// The attempt was refunded while one of the two processes was paused, and either may report it first.
	case before.attempt == s.attempt && before.verdict != worker.Park && !b.refundable(before, s): // parking does not count as an attempt
		return "and was handed out before"
	case before.attempt > s.attempt: // it waited in a process that did not run for longer than the lease: its verdict will not count
		s.tardy = true
	case before.committed && (before.verdict == worker.Ack || before.verdict == worker.Reject):
		return fmt.Sprintf("and the %s of attempt %d was committed", before.verdict, before.attempt)
	case before.ruled == 0 && before.since != 0 && s.at < before.since+b.lease.Milliseconds()/2:
		return fmt.Sprintf("and client %d has had the message for %d ms, in a lease of %v", before.client, s.at-before.since, b.lease)
	}
	return ""
}

// refundable reports whether the lease of an attempt can have ended before its start was reported, so that the next one has the same number.
func (b *workChecker) refundable(before, s *stint) bool {
	return !before.committed && s.at-before.at >= b.lease.Milliseconds()/20
}

func (c *chore) String() string {
	text := "history:"
	for _, s := range c.stints {
		text += fmt.Sprintf(" %d by client %d", s.attempt, s.client)
		if s.verdict != "" {
			text += " " + string(s.verdict)
		}
		if s.committed {
			text += " committed"
		}
	}
	return text
}

// stands notes that a client stands still, or goes on: what it was told before it may report late.
func (b *workChecker) stands(client int, still bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.late[client] = time.Now().Add(4 * b.lease)
	if still {
		b.late[client] = time.Now().Add(time.Hour)
	}
}

// toWake returns keys that were parked since the last call.
func (b *workChecker) toWake() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	keys := b.parked
	b.parked = nil
	return keys
}

// history says what became of a message.
func (b *workChecker) history(at spot) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c := b.messages[at]; c != nil {
		return c.String()
	}
	return "it was handed to nobody"
}
