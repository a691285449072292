package controller

import (
	"cmp"
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// preferEvery is how often leaders look whether the preferred one could have the leadership.
	preferEvery = time.Second
	// preferParallel bounds the transfers at one time, preferTime each of them: a thousand leaderships return within seconds, and
	// at no moment do more than a few partitions wait for a leader.
	preferParallel = 4
	preferTime     = 2 * time.Second
	// preferSilence is how long publishers of a partition may wait for a hand-over that nobody has asked for. Where commits take more than
	// half of that, because brokers are far from each other, or the network became slow, leaderships stay where they are.
	preferSilence = 400 * time.Millisecond
	// preferPause is what a partition is spared after a hand-over that failed, because its publishers waited for it; twice as long
	// after each that follows, up to preferPauseMax.
	preferPause    = 5 * time.Second
	preferPauseMax = time.Minute
	// handBackPause is how long who gave a leadership away does not get it back: it may be stopping, which takes less, and a broker of an older
	// release does not say so. It is twice as long each time that he lost it again within handBackMemory, up to handBackPauseMax: a broker may have
	// the processors, or the disk, only for as long as it leads nothing, and each turn costs publishers a pause.
	handBackPause    = 10 * time.Second
	handBackPauseMax = 10 * time.Minute
	handBackMemory   = 5 * time.Minute
)

// receivedLeadership is a leadership that another broker gave away.
type receivedLeadership struct {
	from protocol.BrokerID
	at   time.Time
	n    int // of those in a row
}

// next returns the receivedLeadership that follows g, which may be nil. Who stops has not lost anything.
func (g *receivedLeadership) next(from protocol.BrokerID, now time.Time, stops bool) *receivedLeadership {
	n := 1
	if g != nil && g.from == from && !stops && now.Sub(g.at) < g.pause()+handBackMemory {
		n = g.n + 1
	}
	return &receivedLeadership{from, now, n}
}

// pause is how long the leadership is not given back.
func (g *receivedLeadership) pause() time.Duration {
	return min(handBackPause<<min(g.n-1, 8), handBackPauseMax)
}

// observeLeader takes in who leads the partition of r. If the leader before this broker is alive, it gave the leadership away.
func (c *Controller) observeLeader(r *replica, l raftnode.Leadership) {
	if was := r.lead.Load(); was != nil && l.Self && !was.Self {
		if from := cmp.Or(was.Leader, was.Last); from != 0 && c.cfg.Alive(from) {
			r.given.Store(r.given.Load().next(from, time.Now(), c.cfg.Aside(from)))
		}
	}
	r.lead.Store(&l)
	c.misplaced.Store(true)
	c.cfg.OnLeader()
}

// backoff are some in a row.
type backoff struct {
	n    int
	last time.Time
}

// again returns f, which may be nil, with one more.
func (f *backoff) again(now time.Time) *backoff {
	if f == nil {
		return &backoff{1, now}
	}
	return &backoff{f.n + 1, now}
}

// over reports whether the pause after them is over.
func (f *backoff) over(now time.Time) bool {
	if f == nil {
		return true
	}
	return now.Sub(f.last) >= min(preferPause<<min(f.n-1, 8), preferPauseMax)
}

// prefer hands leaderships to their preferred brokers as soon as these are fit, until ctx ends. A broker that came back is not fit for a
// while (Config.Steady): it has logs to read and clients to take, and it may go again.
func (c *Controller) prefer(ctx context.Context) {
	for wait.For(ctx, wait.Aligned(preferEvery)) {
		c.preferOnce(ctx)
	}
}

func (c *Controller) preferOnce(ctx context.Context) {
	g := errgroup.Group{}
	g.SetLimit(preferParallel)
	if !c.misplaced.Swap(false) {
		return
	}
	for _, r := range c.running() {
		if l := r.lead.Load(); l != nil && l.Self && r.spec().replicas[0].Broker != c.cfg.Self {
			c.misplaced.Store(true)
		}
		to, ok := c.preferred(r)
		if !ok || ctx.Err() != nil {
			continue
		}
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, preferTime)
			defer cancel()
			silence := preferSilence
			if r.askedToYield() {
				silence = 0 // no limit
			}
			if err := r.transfer(ctx, to, silence); err != nil {
				r.backoff.Store(r.backoff.Load().again(time.Now()))
				c.log.Warn("leadership was not handed to its preferred broker", "topic", r.spec().topic,
					"partition", r.spec().tp.Partition, "to", to, "err", err)
				return nil
			}
			r.backoff.Store(nil)
			return nil
		})
	}
	_ = g.Wait() // the functions return nil
}

// preferred returns who should lead a replica that is led here, if it is another broker, fit, not far behind and to stay: one whose
// replica is being taken away has just handed the leadership over to lose it. After hand-overs that failed nobody for a while.
func (c *Controller) preferred(r *replica) (to protocol.BrokerID, ok bool) {
	s := r.spec()
	to = s.replicas[0].Broker
	if !r.backoff.Load().over(time.Now()) {
		return 0, false
	}
	if r.askedToYield() {
		return to, to != c.cfg.Self && to != s.parting && c.cfg.CanServe(to) && c.follows(s.shard, to)
	}
	if g := r.given.Load(); g != nil && g.from == to && time.Since(g.at) < g.pause() {
		return 0, false
	}
	if _, serves := r.serving(); !serves || to == c.cfg.Self || to == s.parting || !c.cfg.Steady(to) {
		return 0, false
	}
	return to, c.follows(s.shard, to)
}

// askedToYield reports whether an operator has requested an election during the current epoch of the leader here.
func (r *replica) askedToYield() bool {
	epoch, serves := r.serving()
	return serves && epoch == r.spec().yields
}
