package planner

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/protocol"
)

func TestAMoveThatAFullDiskEndsIsRetriedOnceWithoutDelay(t *testing.T) {
	s := cluster(t, 4, nowhere)
	s.topic("calls", 12, 3)
	s.register(5, "", false)
	failures, now := newFailedMoves(testLimits), time.Now()
	observe := func() {
		failures.observe(now, s.meta.Image(), func(protocol.BrokerID) bool { return true }, func(b protocol.BrokerID) bool { return s.full[b] })
	}
	for _, avoided := range []bool{false, true} {
		move := s.plan()[0]
		s.full[5] = true
		observe()
		require.Equal(t, Undo, s.plan()[0].Kind)
		s.full[5] = false
		observe()
		s.finish()
		observe()
		require.Equal(t, avoided, failures.failedBefore(move.Shard, 5))
	}
}

func TestAMoveThatADrainEndsIsNoFailure(t *testing.T) {
	s := cluster(t, 4, nowhere)
	s.topic("calls", 12, 3)
	s.register(5, "", false)
	failures, now := newFailedMoves(testLimits), time.Now()
	observe := func() { failures.observe(now, s.meta.Image(), func(protocol.BrokerID) bool { return true }, nil) }
	for range 2 {
		move := s.plan()[0]
		s.set(5, meta.Drained)
		observe()
		require.Equal(t, Undo, s.plan()[0].Kind)
		s.set(5, meta.Active)
		observe()
		s.finish()
		observe()
		require.False(t, failures.failedBefore(move.Shard, 5))
	}
}

func TestAMoveThatARecoveryEndsIsNoFailure(t *testing.T) {
	for _, recovered := range []bool{false, true} {
		s := cluster(t, 4, nowhere)
		s.topic("calls", 12, 3)
		s.register(5, "", false)
		failures, fit := newFailedMoves(testLimits), func(protocol.BrokerID) bool { return true }
		withoutMove := *s.meta.Image()
		move := s.plan()[0]
		failures.observe(time.Now(), s.meta.Image(), fit, nil)
		if recovered {
			withoutMove.Timeline.Generation++
		}
		failures.observe(time.Now(), &withoutMove, fit, nil)
		require.Equal(t, !recovered, failures.failedBefore(move.Shard, 5))
	}
}
