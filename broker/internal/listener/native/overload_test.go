package native

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestPublishersReceiveOverloadNotices(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var notice atomic.Pointer[backend.OverloadNotices]
		reduce := backend.OverloadNotice{Class: 20, ReducePercent: 40, Cause: wire.CauseDisk}
		notice.Store(&backend.OverloadNotices{1: reduce, 2: reduce})
		w := newWorld(t, func(c *config) {
			c.Notice = func() (backend.OverloadNotices, <-chan struct{}) { return *notice.Load(), nil }
		})
		old, oldControl := w.connect()
		w.produce(old, tp1, 8).batch(8, 0, 1, 10)
		c := w.dial()
		control := w.lane(c)
		control.greet("", protocol.FeatureOverload)
		w.produce(c, tp0, 7).batch(7, 0, 1, 10)
		quiet := w.dial()
		quietControl := w.lane(quiet)
		quietControl.greet("", protocol.FeatureOverload)
		w.produce(quiet, tp0, 9).batch(9, 0, 1, 10)

		var first, next wire.Overload
		control.want(protocol.KindOverload, &first)
		require.Equal(t, wire.Overload{
			Sequence: first.Sequence, Class: 20, ReducePercent: 40, ValidMillis: 1000, Cause: wire.CauseDisk, DefaultClass: 16,
		}, first)
		told := time.Now()
		control.want(protocol.KindOverload, &next)
		require.Less(t, time.Since(told), noticeValidity, "it is repeated before it expires")

		notice.Store(&backend.OverloadNotices{})
		control.want(protocol.KindOverload, &next)
		require.Equal(t, wire.Overload{Sequence: next.Sequence, Class: 31, ValidMillis: 1000, DefaultClass: 16}, next)
		require.Greater(t, next.Sequence, first.Sequence)
		time.Sleep(noticeValidity)
		ping(t, control)      // nothing follows the end
		ping(t, oldControl)   // and a client without the feature was sent nothing
		ping(t, quietControl) // nor was one within its share
	})
}
