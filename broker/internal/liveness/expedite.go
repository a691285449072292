package liveness

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// If a failure leaves more than pacedAbove shards without a leader, a broker keeps only pacedWindow elections open that no client
	// waits for. Otherwise each step of an urgent one would queue behind hundreds of others. All begin within pacedFor.
	pacedAbove  = 32
	pacedWindow = 4
	pacedFor    = 1500 * time.Millisecond
	// pacedPoll is how often the open elections are looked at meanwhile, and pacedScan how often all shards are.
	pacedPoll = 2 * time.Millisecond
	pacedScan = 200 * time.Millisecond
	// wantedFor is how long a client's wait counts. Another broker may report it before this one has noticed the failure.
	wantedFor = time.Second
	// maxWanted bounds the shards that wait for the Takeover to take note of them. Further ones stay paced.
	maxWanted = MaxPayload/8 - 1
)

// wantedShards collects the shards for whose leaders clients wait. Safe for concurrent use.
type wantedShards struct {
	ready chan struct{} // has a token when shards is not empty

	mu     sync.Mutex
	shards map[uint64]bool // true if the client waits on this broker; guarded by mu
}

func (w *wantedShards) add(shard uint64, local bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.shards) < maxWanted {
		w.shards[shard] = w.shards[shard] || local
	}
	wait.Signal(w.ready)
}

// receive adds the shards of a frameWanted, which is followed by a big-endian u64 for each.
func (w *wantedShards) receive(b []byte) {
	for ; len(b) >= 8; b = b[8:] {
		w.add(binary.BigEndian.Uint64(b), false)
	}
}

func (w *wantedShards) take() map[uint64]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	shards := maps.Clone(w.shards)
	clear(w.shards)
	return shards
}

// Expedite says that a client waits for a new leader of a shard, which need not have a replica here. The first candidate then
// campaigns ahead of the other shards. Expedite never blocks, and never causes an election that would not happen anyway.
func (d *Detector) Expedite(shard uint64) { d.wanted.add(shard, true) }

// expedite campaigns for the shards that have become wanted, and tells the other brokers of those that are wanted here.
func (t *Takeover) expedite(now time.Time) {
	t.campaigner.asks = 0
	frame := []byte{frameWanted}
	for shard, local := range t.d.wanted.take() {
		if _, known := t.campaigner.wanted[shard]; local && !known {
			frame = binary.BigEndian.AppendUint64(frame, shard)
		}
		t.campaigner.expedite(now, shard)
	}
	if len(frame) > 1 {
		for _, id := range t.d.upgradedPeers() {
			t.d.cfg.Port.Send(id, frame)
		}
	}
	t.asks.Add(float64(t.campaigner.asks))
}

// upgradedPeers returns the peers that understand frameWanted, which came with generations.
func (d *Detector) upgradedPeers() []protocol.BrokerID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(d.core.ids), func(id protocol.BrokerID) bool { return d.core.peers[id].generation == 0 })
}

// pace marks the claims that were begun in this step for a failed leader, if they are many (Inv15).
func (p *campaigner) pace() {
	if len(p.begun) <= pacedAbove {
		return
	}
	for _, c := range p.begun {
		_, wanted := p.wanted[c.shard.ID]
		c.paced = c.from != 0 && !wanted
	}
}

// expedite ends the pacing of a shard's claim. It looks at no other claim.
func (p *campaigner) expedite(now time.Time, shard uint64) {
	if _, known := p.wanted[shard]; !known {
		p.wanted[shard] = now
	}
	c := p.claims[shard]
	if c == nil || !c.paced {
		return
	}
	c.paced = false
	leader, term, ok := p.shards.Leader(shard)
	if done, _ := p.settled(c, leader, term, ok); !done {
		p.claimOne(now, c, leader, term)
	}
}

// underWay reports whether the first election that this broker has asked for may still succeed.
func (c *claim) underWay(now time.Time) bool {
	return !c.first.IsZero() && now.Sub(c.first) < c.election()
}

// queued reports whether a claim must wait because so many elections are open. Distant voters need a larger window for the same rate.
func (c *claim) queued(now time.Time, open int) bool {
	return c.paced && c.first.IsZero() && now.Sub(c.begun) < pacedFor && open >= pacedWindow+int(c.way/time.Millisecond)
}

// byUrgency puts the claims first that have begun, then those of the first candidate, and among them those of active shards. Later
// candidates work from the other end, so that they seldom compete with one that is merely slow.
func byUrgency(a, b *claim) int {
	if order := cmp.Or(cmp.Compare(bit(a.first.IsZero(), 1), bit(b.first.IsZero(), 1)), cmp.Compare(a.rank, b.rank),
		cmp.Compare(bit(b.shard.Active, 1), bit(a.shard.Active, 1))); order != 0 {
		return order
	}
	if a.rank > 0 {
		return cmp.Compare(b.shard.ID, a.shard.ID)
	}
	return cmp.Compare(a.shard.ID, b.shard.ID)
}
