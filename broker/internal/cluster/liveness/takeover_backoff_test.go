package liveness

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// stubborn returns broker 2, which is to depose broker 1 for a cause. Broker 1 lives and has the longer log, so that it wins each
// election that broker 2 begins, 100 ms later.
func stubborn(cause string) (p *planned, run func(time.Duration)) {
	p = newPlanned(2, map[uint64]*fakeShard{7: {replicas: ids(1, 2, 3), leader: 1, term: 4}})
	p.judge.bad[1] = cause
	s, won := p.shards.shards[7], time.Time{}
	p.shards.onAsk = func(uint64) { s.term, s.leader, s.last, won = s.term+1, 0, 1, p.now.Add(100*time.Millisecond) }
	return p, func(d time.Duration) {
		for end := p.now.Add(d); p.now.Before(end); {
			if s.leader == 0 && !p.now.Before(won) {
				s.term, s.leader = s.term+1, 1
			}
			p.run(5 * time.Millisecond)
		}
	}
}

// TestFailedTakeoversBackOff: each costs an election, and the leader is the same as before.
func TestFailedTakeoversBackOff(t *testing.T) {
	for _, cause := range []string{causeSilence, causeStall, causeDeafness} {
		p, run := stubborn(cause)
		run(15 * time.Second)
		require.Len(t, p.shards.asked[7], 4, cause)
		require.InDeltaSlice(t, []float64{0, 1.1, 3.2, 7.3}, seconds(p.shards.asked[7]), 0.5, cause)
		run(3 * backoffMax)
		require.InDelta(t, 4+2+2, len(p.shards.asked[7]), 1, "%s: half a minute apart at last", cause)
		delete(p.judge.bad, 1)
		run(2*backoffMax + time.Second)
		require.Empty(t, p.backoffs, "it was well for long")
	}
}

func seconds(ds []time.Duration) (out []float64) {
	for _, d := range ds {
		out = append(out, d.Seconds())
	}
	return out
}

// TestADeathOverridesTheBackoff, and so is a shard without a leader.
func TestADeathOverridesTheBackoff(t *testing.T) {
	for _, told := range []bool{true, false} {
		p, run := stubborn(causeSilence)
		run(4 * time.Second)
		n := len(p.shards.asked[7])
		p.judge.bad[1] = causeDeath
		if dead := (death{1, bootOf(1, 1)}); told {
			p.judge.gone[dead] = true
			p.run(5*time.Millisecond, dead)
		} else {
			p.run(5 * time.Millisecond)
		}
		require.Len(t, p.shards.asked[7], n+1)
	}
	p, run := stubborn(causeSilence)
	run(4 * time.Second)
	n := len(p.shards.asked[7])
	p.shards.shards[7].term, p.shards.shards[7].leader = 100, 0 // somebody else's election
	p.run(electionTime + 10*time.Millisecond)
	require.Len(t, p.shards.asked[7], n+1)
}

// TestATakeoverThatHelpedDelaysNone: one leader after the other falls silent.
func TestATakeoverThatHelpedDelaysNone(t *testing.T) {
	p, run := stubborn(causeSilence)
	run(200 * time.Millisecond)
	require.Len(t, p.backoffs, 1)
	run(backoffMin)
	require.Len(t, p.shards.asked[7], 2)
	delete(p.judge.bad, 1)
	s := p.shards.shards[7]
	s.term, s.leader = s.term+1, 3
	p.run(10 * time.Millisecond)
	require.Empty(t, p.backoffs)
	p.judge.bad[3] = causeSilence
	p.run(turn + 10*time.Millisecond)
	require.Len(t, p.shards.asked[7], 3)
}

// TestAStarvedLeaderServesUntilSomebodyCanWin: it loses its term only to a candidate that the others would vote for.
func TestAStarvedLeaderServesUntilSomebodyCanWin(t *testing.T) {
	p, run := stubborn(causeStarved)
	run(10 * time.Second)
	require.Empty(t, p.shards.asked)
	require.Equal(t, ms(0, 100, 300, 600, 1000), p.shards.prayed[:5])
	require.Len(t, p.shards.prayed, 14, "it has enough to do")
	p.shards.shards[7].term, p.shards.shards[7].leader = 5, 0
	p.run(3 * electionTime)
	require.NotEmpty(t, p.shards.asked[7], "nobody leads any more")
}

// TestWhoLosesElectionsAsksFirst: the voters hardly run, and the only one whose log is long enough is among them. It must not find a new
// term each time that it does.
func TestWhoLosesElectionsAsksFirst(t *testing.T) {
	for _, cause := range []string{causeDeath, causeStarved} {
		p := newPlanned(2, map[uint64]*fakeShard{7: {replicas: ids(1, 2, 3), term: 4, last: 1}})
		p.judge.bad[1] = cause
		p.shards.onAsk = func(id uint64) { p.shards.shards[id].term++ }
		p.run(15 * time.Second)
		require.Len(t, p.shards.asked[7], boldElections+1, cause)
		require.Greater(t, len(p.shards.prayed), 5, cause)
	}
}
