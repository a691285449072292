package liveness

import (
	"maps"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

const (
	// backoffMin is how long a living leader is left alone after a takeover in vain. It doubles with each further one, up to backoffMax. If
	// the leader is silent, stalled or deaf for good, Raft's own timers end its term meanwhile.
	backoffMin = time.Second
	backoffMax = 32 * time.Second
)

// takeoverBackoff is what came of the takeovers of a shard that changed nothing: the deposed leader lives, and was elected again because its log is
// the longest, or another one was that is to be deposed as well. Each costs the publishers an election, so they become rare.
type takeoverBackoff struct {
	pause time.Duration
	until time.Time
}

// over reports whether the shard was left alone for as long again as it had to be: the next takeover in vain counts as the first.
func (v takeoverBackoff) over(now time.Time) bool { return now.Sub(v.until) > v.pause }

// learn takes in that a claim ended with a leader.
func (p *campaigner) learn(now time.Time, c *claim, leader protocol.BrokerID) {
	if leader == 0 || c.from == 0 || c.cause == causeDeath {
		return
	}
	if _, again := p.judge.deposed(leader, c.shard.Replicas); !again && leader != c.from {
		delete(p.backoffs, c.shard.ID)
		return
	}
	pause := backoffMin
	if v, ok := p.backoffs[c.shard.ID]; ok && !v.over(now) {
		pause = min(2*v.pause, backoffMax)
	}
	p.backoffs[c.shard.ID] = takeoverBackoff{pause, now.Add(pause)}
}

// inBackoff reports whether the leader of a shard is left alone though it is to be deposed. One that is dead never is, and without a leader
// there is nothing to lose.
func (p *campaigner) inBackoff(now time.Time, shard uint64, cause string) bool {
	v, failed := p.backoffs[shard]
	if !failed || cause == causeDeath || !now.Before(v.until) {
		return false
	}
	leader, _, ok := p.shards.Leader(shard)
	return ok && leader != 0
}

// pruneBackoffs forgets what is over.
func (p *campaigner) pruneBackoffs(now time.Time) {
	maps.DeleteFunc(p.backoffs, func(_ uint64, v takeoverBackoff) bool { return v.over(now) })
}
