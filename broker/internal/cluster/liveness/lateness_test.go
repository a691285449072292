package liveness

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

// hold keeps a broker from being heard for a while.
func (s *sim) hold(late time.Duration) {
	s.cutOut(1, true)
	s.run(late)
	s.cutOut(1, false)
	s.run(3 * testInterval)
}

// TestLateBrokersKeepWhatTheyLead, on machines that have too much to do; when it is over a silence counts as soon as before.
func TestLateBrokersKeepWhatTheyLead(t *testing.T) {
	s := newSim(3)
	s.run(time.Second)
	for range lateOnes {
		s.hold(3 * testSilent / 2)
	}
	s.check = func(at protocol.BrokerID) { require.Empty(t, s.deposers(1, s.ids)) }
	for range 10 {
		s.hold(7 * testSilent / 4)
	}
	s.check = nil
	s.cutOut(1, true)
	s.run(2*lateHang*testSilent + 3*testInterval)
	require.Equal(t, ids(2, 3), s.deposers(1, s.ids), "it is silent for good")
	s.cutOut(1, false)
	s.run(lateWindow + time.Second)
	s.cutOut(1, true)
	s.run(testSilent + 3*testInterval)
	require.Equal(t, ids(2, 3), s.deposers(1, s.ids))
}

// TestAHangIsNoLateness: brokers that hang now and then are found out as soon as ever.
func TestAHangIsNoLateness(t *testing.T) {
	s := newSim(3)
	s.run(time.Second)
	for range 2 * lateOnes {
		s.hold(lateHang*testSilent + testInterval)
		s.run(time.Second)
	}
	s.cutOut(1, true)
	s.run(testSilent + 3*testInterval)
	require.Equal(t, ids(2, 3), s.deposers(1, s.ids))
}
