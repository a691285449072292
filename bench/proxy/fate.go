package proxy

import (
	"math/rand/v2"
	"sync"
	"time"
)

// Road is what happens to the datagrams of one direction. Probabilities are from 0 to 1 and independent of each other. The zero
// value passes everything on at once.
type Road struct {
	Loss      float64
	Duplicate float64 // the copy comes directly after it
	Reorder   float64 // it comes behind those of the next Behind
	Corrupt   float64 // some bits of one byte are flipped
	Blackhole bool    // nothing passes
}

// Behind is how much longer a datagram stays that is to be overtaken.
const Behind = 10 * time.Millisecond

// fate is what becomes of one datagram.
type fate struct {
	lost    bool
	doubled bool
	damaged bool
	place   uint64 // of the damage
	late    bool   // to be overtaken
}

// lane decides about the datagrams of one client in one direction. Safe for concurrent use.
type lane struct {
	mu     sync.Mutex
	random *rand.Rand // guarded by mu
}

func newLane(seed, client uint64, d Direction) *lane {
	return &lane{random: rand.New(rand.NewPCG(seed, client<<1|uint64(d)))}
}

// next decides about the next datagram. It takes the same number of draws for each, so that a change of the settings changes
// nothing about what is drawn later.
func (l *lane) next(r *Road) fate {
	l.mu.Lock()
	defer l.mu.Unlock()
	draw := l.random.Float64
	f := fate{lost: draw() < r.Loss, doubled: draw() < r.Duplicate, late: draw() < r.Reorder, damaged: draw() < r.Corrupt}
	f.place = l.random.Uint64()
	return f
}

// damage flips one to eight bits of one byte.
func (f *fate) damage(datagram []byte) {
	if len(datagram) > 0 {
		datagram[(f.place>>8)%uint64(len(datagram))] ^= byte(1 + f.place%255)
	}
}
