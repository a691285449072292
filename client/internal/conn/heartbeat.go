package conn

import (
	"cmp"
	"io"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

const (
	// maxPingEvery is the longest time between two looks at a broker, each of which may ping it; a broker may ask for more.
	maxPingEvery = 500 * time.Millisecond
	// silentPings is how many pings in a row may pass without a word of the broker. Pings are counted,
	// not time: a process that was stopped does not blame the broker for it.
	silentPings = 2
	// silentFor is how long a silent connection is kept. A broker that is only slow, because all of its clients want something at once, would
	// be slower still if they all came anew.
	silentFor = 15 * time.Second
	// slowAnswer is how long a broker that acknowledges packets may leave pings without an answer: on a narrow link one that is lost
	// or waits behind others takes its time, and a new connection would only send everything again.
	slowAnswer = 10 * time.Second
	// slowTrips is how many round trips, with their usual variation, must pass without an acknowledged packet. QUIC's idle timeout allows the same.
	slowTrips = 3
	// refusedDeadline is how long an answer may take when the port seems to be closed.
	refusedDeadline = 150 * time.Millisecond
)

// restEvery is the time between two pings while the client consumes nothing and waits for no answer.
const restEvery = protocol.RestMillis * time.Millisecond * 3 / 4

// restGrid is to what a rest is cut, by the wall clock. So the pings of a fleet come in small groups, and a broker wakes once for each: waking
// costs it several times as much as an answer.
const restGrid = 125 * time.Millisecond

// onGrid shortens a rest that begins now.
func onGrid(now time.Time, rest time.Duration) time.Duration {
	return now.Add(rest).Truncate(restGrid).Sub(now)
}

// maxPatience is how many looks, some six seconds, may pass without a ping while a broker that was slow before owes an answer.
const maxPatience = 15

// patientPings is how many pauses a ping without an answer stands for another one while nobody consumes. QUIC repeats it until it has arrived, and
// thousands of clients whose broker is slow would keep it busy with their pings alone.
const patientPings = 4

// Watch has the broker pinged often: it owes an answer. The returned function ends that, and is to be called once.
func (c *Conn) Watch() (end func()) { return c.expect(&c.watched) }

// Consume is Watch for a consumer, whose death the broker must notice soon as well.
func (c *Conn) Consume() (end func()) { return c.expect(&c.consuming) }

func (c *Conn) expect(n *atomic.Int64) (end func()) {
	if n.Add(1) == 1 && !c.awake.Swap(true) {
		c.nudge(roused)
	}
	return func() { n.Add(-1) }
}

// heard counts what is read.
type heard struct {
	io.Reader
	n *atomic.Uint64
}

func (h heard) Read(b []byte) (int, error) {
	n, err := h.Reader.Read(b)
	h.n.Add(uint64(n))
	return n, err
}

// heldUp is how late a look at the broker comes when this process, or its machine, has too much to do. What was not heard since may wait here.
const heldUp = 100 * time.Millisecond

// silence is how long nothing was heard of a broker, in pauses between pings.
type silence struct {
	heard uint64    // bytes of the control stream
	acks  uint64    // pathStats.Acks
	words int       // pauses since the former changed
	signs int       // since the latter did, or since it was pinged if that was later
	calm  bool      // it has acknowledged a packet since it was pinged last
	owes  bool      // it was pinged since the last word
	known bool      // it is silent by other evidence, until its next sign of life
	since time.Time // when the broker was found to be silent; zero while it is not
}

// pinged is called when a ping was sent: until then the broker may have had nothing to acknowledge.
func (s *silence) pinged() { s.calm, s.owes = false, true }

// paused is called for a pause that ends without a ping: it counts as long as the last one has no answer.
func (s *silence) paused() {
	if s.owes {
		s.words++
	}
}

// verdict is what is thought of a broker.
type verdict int

const (
	lives verdict = iota
	fellSilent
	staysSilent
	speaksAgain
	gone
)

// judge takes what is known at the time of another ping. A look that was held up proves no silence.
func (s *silence) judge(now time.Time, late bool, heard uint64, net pathStats, every time.Duration) verdict {
	if late && s.signs > 0 {
		s.signs--
	}
	over := s.over(heard, net, every)
	switch {
	case over && s.since.IsZero():
		s.since = now
		return fellSilent
	case over && now.Sub(s.since) > silentFor:
		return gone
	case over:
		return staysSilent
	case !s.since.IsZero():
		s.since = time.Time{}
		return speaksAgain
	}
	return lives
}

// hear takes in signs of life.
func (s *silence) hear(heard uint64, net pathStats) {
	if heard != s.heard {
		s.heard, s.words, s.owes, s.known = heard, 0, false, false
	}
	if net.Acks != s.acks {
		s.acks, s.calm, s.known = net.Acks, true, false
	}
}

// over reports whether the broker is silent.
func (s *silence) over(heard uint64, net pathStats, every time.Duration) bool {
	s.words++
	s.signs++
	s.hear(heard, net)
	if s.calm {
		s.signs = 0
	}
	patience := slowTrips * (net.SmoothedRTT + 4*net.MeanDeviation)
	dead := s.signs > silentPings && time.Duration(s.signs)*every > patience
	return s.known || s.words > silentPings && (dead || time.Duration(s.words)*every > slowAnswer)
}

// pingEvery is a little below what the broker asked for, since its clock started later than ours.
func (c *Conn) pingEvery() time.Duration {
	every := maxPingEvery
	if ms := c.ok.HeartbeatMillis; ms > 0 {
		every = min(every, time.Duration(ms)*time.Millisecond)
	}
	return max(every*3/4, 10*time.Millisecond)
}

// pingLooks is how many looks a consumer may let pass for each ping.
func (c *Conn) pingLooks() int {
	return int(time.Duration(cmp.Or(c.heartbeat.Load(), c.ok.HeartbeatMillis)) * time.Millisecond / maxPingEvery)
}

// listen acts on what is thought of the broker, and reports whether it is to be pinged. While it is silent it is pinged half as often: all these pings
// must find room in QUIC's buffer. A patient client lets one that was not answered stand for the next ones.
func (c *Conn) listen(s *silence, v verdict, patient bool) (ping bool) {
	switch v {
	case fellSilent:
		c.noteSilence(true)
		if c.Speaks(protocol.FeatureRelay) { // else nothing can go another way while this connection is there
			c.events.Silent(c, true)
			return false
		}
		fallthrough
	case gone:
		c.fail(protocol.CodeHeartbeatLost, ErrSilent)
		return false
	case speaksAgain:
		c.noteSilence(false)
		c.events.Silent(c, false)
	case staysSilent:
		return s.signs%2 == 0
	case lives:
		return !patient || !s.owes || s.words%patientPings == 0
	}
	return true
}

// pace says when pings are due.
//
// A broker that has acknowledged everything and owes an answer is slow or hangs, and only a ping tells which. But a ping costs as much as a small
// publish: a fleet that pinged whenever it waits would keep a slow broker slow for good. So each ping that finds the broker alive doubles the
// patience with it, and each prompt answer takes a little away. Packets that stay unacknowledged need no patience.
type pace struct {
	free     bool   // the broker allows long pauses to who consumes nothing (protocol.FeatureRest)
	since    int    // looks since a ping was due
	rests    bool   // nobody waits for the broker, and it has answered
	signs    uint64 // of life, at the last look
	quiet    int    // looks since the last sign
	patience int    // how many of those pass without a ping, at most maxPatience
	asked    bool   // a ping was due since the last sign
	watched  bool   // at the last look
}

// sight is what a look at a connection finds.
type sight struct {
	signs    uint64 // any number that changes with a sign of life
	late     bool   // packets have stayed unacknowledged
	watched  bool   // the broker owes an answer
	consumes bool
	beat     int // looks from one ping of a consumer to the next; 0 is 1
}

// next takes a look and reports whether a ping is due.
func (p *pace) next(s sight) (due bool) {
	rested := p.rests
	if s.signs != p.signs {
		p.heard(s.watched)
		p.signs = s.signs
	} else {
		p.quiet++
	}
	p.watched = s.watched
	p.asked = p.asked || s.late || rested || s.watched && p.quiet > p.patience
	beats := !p.free || s.consumes
	if p.since++; beats && p.since >= s.beat {
		p.patience, p.asked = 0, true
	}
	if p.asked {
		p.since = 0
	}
	p.rests = !beats && !s.watched && !p.asked
	return p.asked
}

// heard takes in a sign of life.
func (p *pace) heard(watched bool) {
	switch {
	case p.asked && p.watched:
		p.patience = min(2*p.patience+1, maxPatience)
	case p.quiet == 0 && (p.watched || !watched): // signs flow, or all was answered before anybody looked
		p.patience = max(p.patience-1, 0)
	}
	p.quiet, p.asked = 0, false
}

// rouse ends a rest because somebody waits for the broker, and reports whether there was one.
func (p *pace) rouse() bool {
	was := p.rests
	if was {
		p.rests, p.quiet = false, 0
	}
	return was
}
