package chaos

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/fault"
)

func TestPartitionThatServesConsumersAloneIsFound(t *testing.T) {
	at := func(ms int) time.Time { return time.Unix(0, 0).Add(time.Duration(ms) * time.Millisecond) }
	o := newOneSided(2)
	for ms := range 10 { // nobody publishes
		require.Zero(t, o.committed(0, at(ms*100)))
	}
	o.sent(at(1000))
	for ms := range 3 { // what was under way
		require.Zero(t, o.committed(0, at(1100+ms)))
		require.Zero(t, o.committed(1, at(1100+ms)))
	}
	o.answered(at(3000))

	o.sent(at(3000))
	o.sent(at(3001))
	for range 3 {
		require.Zero(t, o.committed(1, at(3500)))
	}
	require.Equal(t, time.Second, o.committed(1, at(4000)))
	o.answered(at(4100))
	require.Zero(t, o.committed(1, at(4200)))
}

func TestCommitsWhilePublishesWaitForLongAreCounted(t *testing.T) {
	m := &commits{alone: newOneSided(1), Tally: fault.Tally{Name: commitTopic}}
	for _, waited := range []time.Duration{oneSidedLimit / 2, 2 * oneSidedLimit} {
		m.alone.sent(time.Now().Add(-waited))
		for range oneSidedCommits {
			m.committed(0)
		}
		m.alone.answered(time.Now())
	}
	require.EqualValues(t, 1, m.Counts()["commits_one_sided"])
	require.GreaterOrEqual(t, m.Counts()["commits_alone_ms"], (2 * oneSidedLimit).Milliseconds())
}
