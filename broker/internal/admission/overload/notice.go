package overload

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// A connection gets a notice once it has waited in onsetTicks consecutive ticks. In the most urgent class that is
	// present it takes holdTicks, so that the aftermath of a pause never costs that class a record. The notice outlasts the
	// waiting by holdTicks, because a client that is released too early fills every buffer on the way at once.
	onsetTicks, holdTicks = 4, 16
	// halvingWait is the wait at which a notice asks for half. The percentage need not be exact, because a client with a
	// notice also keeps its own queue short, and the gate enforces the shares anyway.
	halvingWait = 200 * time.Millisecond
)

// Notice is what a broker asks of a client, as in [wire.Overload].
type Notice struct {
	Class, ReducePercent uint8
	Cause                string // empty if the broker asks nothing
}

// Active reports whether the notice asks for anything.
func (n Notice) Active() bool { return n.Cause != "" }

// PackedNotice returns the notice for relayed clients as a number, which is 0 unless it is active. The relaying broker
// does not know who is above a fair share, so this notice affects only the classes that have no share left. It takes no lock.
func (g *Gate) PackedNotice() uint32 { return g.packed.Load() }

func (n Notice) pack() uint32 {
	if !n.Active() {
		return 0
	}
	return uint32(slices.Index(causes[:], n.Cause)+1)<<16 | uint32(n.Class)<<8 | uint32(n.ReducePercent)
}

// Unpack decodes the result of [Gate.PackedNotice]. A cause of a later release becomes the default one.
func Unpack(packed uint32) Notice {
	cause := int(packed >> 16 & 0xff)
	if cause == 0 {
		return Notice{Class: attr.LeastPriority}
	}
	if cause > len(causes) {
		cause = 1
	}
	return Notice{Class: uint8(packed >> 8), ReducePercent: uint8(packed), Cause: causes[cause-1]}
}

// Notices holds the active notices by connection. It must not be changed.
type Notices map[uint64]Notice

// For returns the notice of a connection, which may be inactive.
func (all Notices) For(connection uint64) Notice {
	if n, ok := all[connection]; ok {
		return n
	}
	return Notice{Class: attr.LeastPriority}
}

// Notices returns the current notices, and a channel that is closed when they are replaced.
func (g *Gate) Notices() (Notices, <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.episode.notices, g.episode.changed
}

func (n Notice) stricterThan(other Notice) bool {
	return !other.Active() || n.Class < other.Class || n.Class == other.Class && n.ReducePercent > other.ReducePercent
}

// backlog records how persistently one class of a connection waits at the gate.
type backlog struct {
	connection uint64
	class      int
	streak     int           // consecutive ticks in which it waited
	hold       int           // for how many more ticks the backlog counts as standing
	wait       time.Duration // of its oldest batch, smoothed
	pass       float64       // the part of its records that more urgent backlogs leave it

	readUntil time.Time // until when its last slow read counts as a wait
}

func (g *Gate) backlogOf(t *Ticket) *backlog {
	b := g.backlogs[t.queue]
	if b == nil {
		b = &backlog{connection: t.Connection, class: t.class, pass: 1}
		g.backlogs[t.queue] = b
		t.queue.addBacklog(1)
	}
	return b
}

func (b *backlog) percent() uint8 {
	if b.class == 0 { // it is slowed only by back-pressure
		return 0
	}
	return max(1, uint8(100*b.wait/(b.wait+halvingWait)), uint8(100*(1-b.pass)))
}

// sampleBacklogs counts one tick. Waiting counts only if the broker has answered something meanwhile.
func (g *Gate) sampleBacklogs(now time.Time, answered bool) {
	top := 0
	for top < classes && len(g.classes[top].children) == 0 {
		top++
	}
	unread := classes // the most urgent class that is read slowly
	for q, b := range g.backlogs {
		var wait time.Duration
		t, slow := front(&q.waiting), now.Before(b.readUntil)
		if t != nil {
			wait = now.Sub(t.arrived)
		} else if slow && b.streak >= onsetTicks {
			unread = min(unread, b.class)
		}
		if b.pass == 1 || b.hold > 1 { // a reduction ends gradually
			b.hold--
		}
		switch b.wait = (b.wait + wait) / 2; {
		case t == nil && !slow:
			if b.streak = 0; b.hold <= 0 {
				delete(g.backlogs, q)
				q.addBacklog(-1)
			}
		case answered:
			if b.streak++; b.streak >= holdTicks || b.streak >= onsetTicks && (b.class > top || b.hold > 0) {
				b.hold = holdTicks
			}
		}
	}
	g.yieldTo(unread, now)
}

// updateNotices gives a notice to each connection with a standing backlog. If no resource is scarce and some partitions
// are fast, the backlogs are due to slow partitions, and the broker is not overloaded.
func (g *Gate) updateNotices(now time.Time, cause string) {
	e := &g.episode
	if len(g.backlogs)+len(e.notices) == 0 {
		return
	}
	overloaded := cause != wire.CauseQueue || now.Sub(g.measured.fastAt) > period
	all, strictest := Notices{}, Notice{}
	for _, b := range g.backlogs {
		n := Notice{Class: uint8(b.class), ReducePercent: b.percent(), Cause: cause}
		spared := b.class < g.reads.yielding && b.pass == 1 && b.wait < slowQueue // less urgent classes give way first
		if overloaded && b.hold > 0 && !spared && n.stricterThan(all[b.connection]) {
			if all[b.connection] = n; n.stricterThan(strictest) {
				strictest = n
			}
		}
	}
	if strictest.Active() {
		e.extend(now)
		e.latest, e.latestAt = strictest, now
	}
	g.packed.Store(Notice{Class: strictest.Class, Cause: strictest.Cause}.pack())
	close(e.changed)
	e.notices, e.changed = all, make(chan struct{})
}
