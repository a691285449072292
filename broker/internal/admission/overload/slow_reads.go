package overload

import "time"

const (
	// A batch of at least bulkBytes was read slowly if that took more than minQueue. Its connection then counts as waiting
	// for twice that time, but at most for maxReadWait.
	bulkBytes   = 16 << 10
	maxReadWait = 300 * time.Millisecond

	// These are the bound, the factors and the step by which yieldTo changes the part that a notice lets pass, in each tick.
	minPass, passDecrease, passIncrease, passStep = 0.01, 0.8, 1.1, 0.01
	// A class that passes less than yielded has nothing left to give.
	yielded = 0.1
)

// slowReads detects the queue in front of the gate. A broker that is short of processor time reads its sockets slowly and
// regardless of class, while everything behind the gate looks healthy. A slow link looks the same, so slow reads count only
// if the processors are scarce and several connections have them, and they never lead to a notice for any other connection.
type slowReads struct {
	scarce      bool
	connection  uint64    // of the last slow read
	at, otherAt time.Time // of that read, and of the last one on another connection
	yielding    int       // the least urgent class that was read slowly and can still be reduced
}

// observeReceiving counts a slow read as a wait of its connection.
func (g *Gate) observeReceiving(t *Ticket) {
	r, took, now := &g.reads, t.Flow.Receiving, t.arrived
	if took <= minQueue || t.Bytes < bulkBytes || !r.scarce || now.Sub(g.measured.mixedAt) > mixedMemory {
		return
	}
	if t.Connection != r.connection {
		r.connection, r.otherAt = t.Connection, r.at
	}
	if r.at = now; now.Sub(r.otherAt) <= period {
		g.backlogOf(t).readUntil = now.Add(min(2*took, maxReadWait))
	}
}

// yieldTo reduces the connections that were read slowly in favour of a more urgent class that still is, because the gate cannot
// order what it has not read. The least urgent class yields first, and recovers last.
func (g *Gate) yieldTo(unread int, now time.Time) {
	competes := func(b *backlog) bool { return b.hold > 0 && now.Sub(b.readUntil) < 2*period }
	yielding, recovering := 0, classes
	for _, b := range g.backlogs {
		if competes(b) && b.pass > yielded {
			yielding = max(yielding, b.class)
		}
		if b.pass < 1 {
			recovering = min(recovering, b.class)
		}
	}
	g.reads.yielding = yielding
	for _, b := range g.backlogs {
		switch {
		case competes(b) && (b.class >= max(yielding, unread+1) || b.class > recovering):
			b.pass = max(minPass, b.pass*passDecrease)
		case !competes(b) || b.class <= unread:
			b.pass = min(1, b.pass*passIncrease+passStep)
		}
	}
}
