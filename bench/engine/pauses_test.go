package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/driver"
)

const ms = time.Millisecond

func at(millis int64) time.Time { return time.UnixMilli(millis) }

func TestPauseNeedsSomethingThatWaits(t *testing.T) {
	p := newPauses(0, 1)
	p.publish.Sent(0, at(10))
	p.answered(0, at(12), true)
	p.publish.Sent(0, at(500)) // idle until here: no pause
	p.publish.Sent(0, at(510))
	p.answered(0, at(600), true)
	p.answered(0, at(640), true)
	require.Equal(t, 100*ms, p.publish.At(at(1000)).Longest([]int32{0}, at(0), at(1000)))
	require.Equal(t, 40*ms, p.publish.At(at(1000)).Longest([]int32{0}, at(610), at(1000)))
	require.Equal(t, 50*ms, p.publish.At(at(1000)).Within(at(0), at(550)), "only the part inside")
}

func TestPauseThatNeverEnds(t *testing.T) {
	p := newPauses(0, 2)
	p.publish.Sent(1, at(10))
	require.Equal(t, 990*ms, p.publish.At(at(1000)).Longest([]int32{0, 1}, at(20), at(30)))
	require.Zero(t, p.publish.At(at(1000)).Longest([]int32{0}, at(20), at(30)), "another partition")
	p.answered(1, at(20), false)
	require.Zero(t, p.publish.At(at(1000)).Longest([]int32{1}, at(20), at(30)), "refused: nothing waits any more")
}

func TestDeliveryPause(t *testing.T) {
	p := newPauses(1, 1)
	deliver := func(offset int64, now time.Time) { p.delivered(0, 0, &driver.Delivery{Offset: offset}, now) }
	p.publish.Sent(0, at(0))
	deliver(0, at(10)) // before its acknowledgement
	p.answered(0, at(11), true)
	p.publish.Sent(0, at(20))
	p.answered(0, at(21), true)
	deliver(0, at(60)) // again: not what is waited for
	deliver(1, at(121))
	require.Equal(t, 100*ms, p.delivering([]int32{0}, at(0), at(1000), at(1000)))
}
