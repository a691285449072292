package overload

import "time"

const (
	// A batch of at least bulkBytes was read slowly if that took more than minQueue. Its connection then counts as waiting
	// for twice that time, but at most for maxReadWait.
	bulkBytes   = 16 << 10
	maxReadWait = 300 * time.Millisecond
)

// slowReads detects the queue in front of the gate. A broker that is short of processor time reads its sockets slowly and
// regardless of class, while everything behind the gate looks healthy. A slow link looks the same, so slow reads count only
// if the processors are scarce and several connections have them, and they never lead to a notice for any other connection.
type slowReads struct {
	scarce      bool
	connection  uint64    // of the last slow read
	at, otherAt time.Time // of that read, and of the last one on another connection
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
