package clients

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/worker"
	"github.com/trunkline/trunkline/client"
)

func TestLongestIdle(t *testing.T) {
	ready := interval{1000, 9000}
	for name, c := range map[string]struct {
		waits, disturbances []interval
		want                int64
	}{
		"all workers are busy":            {nil, nil, 0},
		"one worker waits all the time":   {[]interval{{0, ongoing}}, nil, 8000},
		"two workers count once":          {[]interval{{0, 6000}, {2000, 7000}}, nil, 6000},
		"waits add up, less their grace":  {[]interval{{1000, 2000}, {5000, 6000}}, nil, 1800},
		"round trips are not idle":        {[]interval{{1000, 1100}, {1100, 1200}}, nil, 0},
		"waits at other times":            {[]interval{{0, 1000}, {9000, ongoing}}, nil, 0},
		"a fault restarts the count":      {[]interval{{0, ongoing}}, []interval{{3000, 4000}}, 4500},
		"an instant restarts the count":   {[]interval{{0, ongoing}}, []interval{{4000, 4000}}, 4500},
		"recovery from an earlier fault":  {[]interval{{0, ongoing}}, []interval{{0, 900}}, 7600},
		"a later fault excuses nothing":   {[]interval{{0, ongoing}}, []interval{{8000, ongoing}}, 7000},
		"faults at other times":           {[]interval{{0, ongoing}}, []interval{{0, 500}, {9500, 9900}}, 8000},
		"a fault within another one":      {[]interval{{0, ongoing}}, []interval{{2000, 3000}, {0, 8000}}, 500},
		"a fault that covers all of this": {[]interval{{0, ongoing}}, []interval{{0, ongoing}}, 0},
	} {
		require.Equal(t, c.want, longestIdle(ready, idleTimes(c.waits, 100), excusedTimes(c.disturbances, 500)), name)
	}
}

func TestSlackStretchesTheDeliveryAndNotTheTimers(t *testing.T) {
	require.Equal(t, idleLimits{100 * time.Millisecond, 5 * time.Second, 2 * time.Second}, newIdleLimits(&fault.Stage{Slack: 1}))
	require.Equal(t, idleLimits{300 * time.Millisecond, 5 * time.Second, 4 * time.Second}, newIdleLimits(&fault.Stage{Slack: 3}))
}

func TestALeaderChangeLastsSinceTheOldLeaderWasSeen(t *testing.T) {
	var l timeline
	l.sawLeaders("1", interval{10, 20})
	l.sawLeaders("1", interval{30, 40})
	l.sawLeaders("2", interval{70, 80})
	require.Equal(t, []interval{{0, 20}, {30, 80}}, l.disturbances)
}

// TestIdleWorkersAreFound hands out the message at offset 1 after 9 s, while a worker of client 9 waits.
func TestIdleWorkersAreFound(t *testing.T) {
	at := func(ms int64, r worker.Report) worker.Report {
		r.At = ms
		return r
	}
	waits := worker.Report{Client: 9, What: worker.Waiting}
	firstEndsAt := func(ms int64) []worker.Report {
		return []worker.Report{waits, at(10, handed(1, 0, 1)), at(ms, counts(1, 0, 1))}
	}
	for name, c := range map[string]struct {
		before []worker.Report
		wish   func(*client.Record)
		idle   bool
	}{
		"it is ready":                 {[]worker.Report{waits}, nil, true},
		"no worker waits":             {nil, nil, false},
		"the worker got another one":  {[]worker.Report{waits, at(10, handed(9, 5, 1))}, nil, false},
		"its neighbour got one":       {[]worker.Report{{Client: 9, Worker: 1, What: worker.Waiting}, at(10, handed(9, 5, 1))}, nil, true},
		"it is not due":               {[]worker.Report{waits}, func(r *client.Record) { r.DeliverAt = time.UnixMilli(8000) }, false},
		"its key is busy":             {firstEndsAt(8000), nil, false},
		"its key has long been free":  {firstEndsAt(20), nil, true},
		"another key is busy":         {firstEndsAt(8000), func(r *client.Record) { r.Key = []byte("other") }, true},
		"its first attempt took long": {[]worker.Report{waits, at(10, handed(1, 1, 1)), at(8000, counts(1, 1, 1))}, nil, false},
	} {
		b := newWorkChecker(time.Second, &fault.Tally{})
		for _, r := range append(c.before, at(9000, handed(2, 1, 2))) {
			b.take(r)
		}
		b.checkIdle([]*client.Message{record(0, nil), record(1, c.wish)}, idleLimits{bound: 5 * time.Second})
		require.Equal(t, c.idle, strings.Contains(strings.Join(b.Violations(), "\n"), "offset 1 was ready"), name)
	}
}
