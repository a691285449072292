package overload

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// An overload that returns within episodeGap continues the last one.
	episodeGap = 2 * time.Second
	// An episode counts at most maxAccounts pairs of account and class, and a status lists maxListed of them.
	maxAccounts, maxListed = 4096, 100
	// A batch counts as held back by the pacer from minReportedPace on.
	minReportedPace = time.Millisecond
)

// causes lists the causes of overload. The first is the default. A packed notice has their positions, so never reorder them.
var causes = [...]string{wire.CauseQueue, wire.CauseMemory, wire.CauseDisk, wire.CauseProcessor}

// episode describes the current overload, or the last one.
type episode struct {
	notices     Notices
	changed     chan struct{} // closed when notices is replaced
	since, last time.Time
	latest      Notice // the strictest of the last notices, which applied until latestAt
	latestAt    time.Time
	votes       [len(causes)]float64 // how often each resource was scarce, with recent windows counting most
	heldBack    map[accountClass]heldBack
	paced       int // the most urgent class that the pacer has delayed
}

// extend continues the episode, or begins a new one.
func (e *episode) extend(now time.Time) {
	if now.Sub(e.last) > episodeGap {
		e.since, e.heldBack, e.paced = now, map[accountClass]heldBack{}, attr.LeastPriority
	}
	e.last = now
}

// reported returns the notice that operators see. Backlogs come and go, so the last one counts until the episode is over.
func (e *episode) reported(now time.Time) Notice {
	if now.Sub(e.latestAt) <= episodeGap {
		return e.latest
	}
	return Notice{}
}

type accountClass struct {
	account string
	class   int
}

type heldBack struct {
	bytes uint64
	wait  time.Duration
}

// cause returns the resource that has been scarce most often lately.
func (g *Gate) cause() string {
	const decay = 0.8
	scarce := ""
	if g.waiting.Len() > 0 && g.measured.limit == g.cfg.MaxBytes {
		scarce = wire.CauseMemory
	} else if g.cfg.Scarce != nil {
		scarce = g.cfg.Scarce()
	}
	votes := &g.episode.votes
	for i := range votes {
		votes[i] *= decay
	}
	votes[max(0, slices.Index(causes[:], scarce))]++
	return causes[slices.Index(votes[:], slices.Max(votes[:]))]
}

// countHeldBack records that a batch has waited.
func (g *Gate) countHeldBack(t *Ticket, wait time.Duration) {
	g.metrics.heldBack(t.class, t.Bytes, wait)
	if e := &g.episode; e.reported(time.Now()).Active() {
		addHeldBack(e.heldBack, t, wait)
	}
}

// countPaced records that a batch has waited for the pacer.
func (g *Gate) countPaced(t *Ticket, wait time.Duration) {
	g.metrics.heldBack(t.class, t.Bytes, wait)
	e := &g.episode
	e.extend(t.arrived)
	e.paced = min(e.paced, t.class)
	addHeldBack(e.heldBack, t, wait)
}

// Saturated reports whether batches have been queueing for the broker lately. Unlike a notice, that includes clients
// that merely use the whole capacity.
func (g *Gate) Saturated() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.episode.notices) > 0 || time.Since(g.measured.saturated) < period
}

// reportedCause returns why publishers are held back, or "" if they are not; mu is held.
func (g *Gate) reportedCause(now time.Time) string {
	if n := g.episode.reported(now); n.Active() || now.Sub(g.episode.last) > episodeGap {
		return n.Cause
	}
	return g.pacedFor()
}

func addHeldBack(to map[accountClass]heldBack, t *Ticket, wait time.Duration) {
	key := accountClass{t.Account, t.class}
	if h, ok := to[key]; ok || len(to) < maxAccounts {
		to[key] = heldBack{h.bytes + uint64(t.Bytes), h.wait + wait}
	}
}

// Status describes the overload, or returns nil if there is none.
func (g *Gate) Status() *wire.OverloadStatus {
	g.mu.Lock()
	e, now := &g.episode, time.Now()
	cause := g.reportedCause(now)
	if cause == "" {
		g.mu.Unlock()
		return nil
	}
	n := e.reported(now)
	s := &wire.OverloadStatus{
		Cause: cause, SinceMillis: uint64(now.Sub(e.since).Milliseconds()), Class: n.Class,
		ReducePercent: n.ReducePercent, DelayMicros: uint64(g.measured.delay.Microseconds()),
	}
	if !n.Active() {
		s.Class = uint8(e.paced)
	}
	all := maps.Clone(e.heldBack)
	for w := g.waiting.Front(); w != nil; w = w.Next() {
		t := w.Value.(*Ticket)
		addHeldBack(all, t, now.Sub(t.arrived))
	}
	g.mu.Unlock()
	for key, h := range all {
		s.HeldBack = append(s.HeldBack, wire.HeldBack{
			Account: key.account, Class: uint8(key.class), Bytes: h.bytes, WaitMillis: uint64(h.wait.Milliseconds()),
		})
	}
	slices.SortFunc(s.HeldBack, func(a, b wire.HeldBack) int {
		return cmp.Or(cmp.Compare(b.WaitMillis, a.WaitMillis), cmp.Compare(a.Account, b.Account), cmp.Compare(a.Class, b.Class))
	})
	s.HeldBack, s.HeldBackTotal = s.HeldBack[:min(len(all), maxListed)], uint32(len(all))
	return s
}
