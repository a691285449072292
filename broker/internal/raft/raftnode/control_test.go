package raftnode

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestNewCampaignsPutOthersNotOff: after a death a broker stands for hundreds of partitions, one after the other. If each began the time until
// the next repetition anew, those that Dragonboat skipped would wait for the last one.
func TestNewCampaignsPutOthersNotOff(t *testing.T) {
	c := newCampaigns()
	now := time.Now()
	require.True(t, c.begin(1, 5, now))
	<-c.ready
	require.True(t, c.begin(2, 5, now))
	require.False(t, c.begin(1, 5, now), "it goes on")
	require.Empty(t, c.ready)
	c.end(1)
	c.end(2)
	require.True(t, c.begin(2, 6, now))
	require.Len(t, c.ready, 1)
}

// TestCampaignsBecomeRarer: a broker that starts with thousands of replicas stands for all of them before they can hear it.
func TestCampaignsBecomeRarer(t *testing.T) {
	c := newCampaigns()
	begun := time.Now()
	var tried []time.Duration
	for age := time.Duration(0); age < 2*time.Second; age += campaignEvery {
		if age%(100*time.Millisecond) == 0 {
			require.Equal(t, age == 0, c.begin(1, 5, begun.Add(age)), "%v", age)
		}
		for range c.due(begun.Add(age)) {
			tried = append(tried, age)
		}
	}
	t.Log(tried)
	require.Equal(t, []time.Duration{campaignEvery, 2 * campaignEvery, 3 * campaignEvery, 4 * campaignEvery}, tried[:4], "a takeover does not wait")
	require.Less(t, len(tried), 25)
	for i, age := range tried[1:] {
		require.LessOrEqual(t, age-tried[i], campaignRest+campaignEvery)
	}
	require.Len(t, c.due(begun.Add(3*time.Second)), 1, "to end it: nobody wants it any more")
}
