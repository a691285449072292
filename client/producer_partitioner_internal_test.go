package client

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// stickyRuns publishes records of 1 KiB at an interval, and returns how many went to one partition in a row.
func stickyRuns(s *stickyPartitioner, records int, every time.Duration) (runs []int) {
	last := -1
	for range records {
		time.Sleep(every)
		if p := s.next(1<<10, 8); p != last {
			runs, last = append(runs, 0), p
		}
		runs[len(runs)-1]++
	}
	return runs
}

func TestStickyRunsFollowTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s stickyPartitioner
		require.Equal(t, 16, slices.Max(stickyRuns(&s, 200, 0)), "a burst")
		require.Equal(t, 16, slices.Max(stickyRuns(&s, 1000, 2*time.Millisecond)), "light traffic")
		heavy := stickyRuns(&s, 20_000, 50*time.Microsecond)
		require.Equal(t, slices.Repeat([]int{208}, 16), heavy[len(heavy)-17:len(heavy)-1], "10 ms of traffic")
		s.acknowledged(time.Second)
		queued := stickyRuns(&s, 20_000, 50*time.Microsecond)
		require.Equal(t, slices.Repeat([]int{1024}, 8), queued[len(queued)-9:len(queued)-1], "records that queue")
		stickyRuns(&s, 30<<10, 0)
		time.Sleep(2 * time.Second)
		require.Equal(t, 16, slices.Max(stickyRuns(&s, 200, 0)), "a burst after a pause")
	})
}

func TestASlowPartitionGetsNoLongerRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s stickyPartitioner
		records := make([]int, 3)
		for i := range 100_000 {
			time.Sleep(250 * time.Microsecond)
			p := s.next(1<<10, len(records))
			records[p]++
			if latency := []time.Duration{time.Second, time.Millisecond, time.Millisecond}[p]; i%8 == 0 {
				time.AfterFunc(latency, func() { s.acknowledged(latency) })
			}
		}
		time.Sleep(time.Second)
		require.InEpsilon(t, slices.Min(records), slices.Max(records), 0.05)
	})
}
