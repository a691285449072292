package overload

import "time"

// A broker that is short of processor time reads its sockets slowly. The queue then forms upstream, in the network and
// in the clients, and everything behind the gate looks healthy. The timestamps of the records reveal that queue.
//
// A late batch may also come from a slow link or a slow client, so it counts only while the broker's processors are in
// demand, while much of the traffic is late, and while no other batch of its class is on time.

const (
	// rebaseAfter is the pause after which a flow cannot have a queue, so that its next batch defines what is on time.
	rebaseAfter = 2 * time.Second
	// clockDrift is the inverse of the rate by which a client's clock may run slow.
	clockDrift = 1000
	// lateMemory is how long a class counts as late after its last late batch, in multiples of the target.
	lateMemory = 3
	// Late batches must be onsetShare of the traffic to begin an overload, and continueShare to continue it.
	onsetShare, continueShare = 0.5, 0.05
)

// lateAfter returns the queueing delay from which a batch is late. It takes more to begin an overload than to continue one,
// so that jitter begins none.
func (g *Gate) lateAfter() time.Duration {
	if g.shedder.active() {
		return g.measured.target()
	}
	return 2 * g.measured.target()
}

// transit estimates how long the batches of a flow have queued upstream. As in LEDBAT, that is the one-way delay minus
// the lowest one seen, so the offset of the client's clock cancels out.
type transit struct {
	created, arrived time.Time     // of the last batch
	lowest, queued   time.Duration // the lowest delay, and the last batch's excess over it
}

// observe returns the queueing delay of a batch. Timestamps that go backwards or stand still are the application's own,
// and say nothing.
func (t *transit) observe(created, now time.Time) time.Duration {
	delay, pause := now.Sub(created), now.Sub(t.arrived)
	switch {
	case pause > rebaseAfter || created.Before(t.created):
		t.lowest = delay
	case created.Equal(t.created) && pause > tick:
		t.lowest = delay
	case created.Equal(t.created): // a coarse timestamp ages without any queue, so only its first batch is measured
		t.arrived = now
		return t.queued
	default:
		t.lowest = min(t.lowest+pause/clockDrift, delay)
	}
	t.created, t.arrived, t.queued = created, now, delay-t.lowest
	return t.queued
}

// upstream finds the classes with a standing queue upstream.
type upstream struct {
	since, last [classes]time.Time // of the current run of late batches; since is zero after a punctual one
	late, all   float64            // bytes, with recent windows counting most
}

func (u *upstream) observe(class, bytes int, late bool, now time.Time) {
	if u.all += float64(bytes); !late {
		u.since[class] = time.Time{}
		return
	}
	if u.late, u.last[class] = u.late+float64(bytes), now; u.since[class].IsZero() {
		u.since[class] = now
	}
}

// evaluate ends a window, and returns the most urgent class whose batches have all been late for some time.
func (u *upstream) evaluate(now time.Time, target time.Duration, overloaded bool) int {
	const decay = 0.6
	share := onsetShare
	if overloaded {
		share = continueShare
	}
	enough := u.late > share*u.all
	u.late, u.all = u.late*decay, u.all*decay
	standing := classes
	for c := classes - 1; c >= 0; c-- {
		if now.Sub(u.last[c]) > lateMemory*target {
			u.since[c] = time.Time{}
		}
		if enough && !u.since[c].IsZero() && u.last[c].Sub(u.since[c]) >= tick/2 {
			standing = c
		}
	}
	return standing
}
