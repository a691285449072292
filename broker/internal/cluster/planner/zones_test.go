package planner

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// zoned returns a cluster of one broker for each letter, which is its zone; the first three are founders.
func zoned(t require.TestingT, zones string) *sim {
	s := newSim(t)
	for i, z := range zones {
		s.register(protocol.BrokerID(i+1), string(z), i < 3)
	}
	return s
}

// crowded counts the partitions of three replicas that have two of them in one zone.
func (s *sim) crowded() (n int) {
	im := s.meta.Image()
	for _, topic := range im.Topics() {
		for _, p := range topic.Partitions {
			zones := map[string]bool{}
			for _, b := range p.Brokers() {
				m, _ := im.Broker(b)
				zones[m.Zone] = true
			}
			if len(p.Replicas) == 3 && len(zones) < 3 {
				n++
			}
		}
	}
	return n
}

// settleZoned settles, counts the copies, and requires that no partition lacks a zone that it could have at any time.
func (s *sim) settleZoned() (copies int) {
	for range 1000 {
		actions := s.plan()
		if len(actions) == 0 && len(s.meta.Image().Moves()) == 0 {
			return copies
		}
		for _, a := range actions {
			if a.Kind == Begin && a.Add != 0 {
				copies++
			}
		}
		s.finish()
		require.Zero(s.t, s.crowded())
	}
	require.Fail(s.t, "the plans do not come to an end")
	return 0
}

func (s *sim) want(topic string, replicas uint32) {
	_, err := s.meta.AlterTopic(context.Background(), wire.AlterTopic{Name: topic, Replicas: &replicas})
	require.NoError(s.t, err)
}

// TestANewReplicaWaitsForItsZone: one broker is all there is of the free zone, and takes few moves at a time.
func TestANewReplicaWaitsForItsZone(t *testing.T) {
	s := zoned(t, "abca")
	s.topic("calls", 40, 2)
	s.want("calls", 3)
	s.settleZoned()
}

func TestLeavingBrokersKeepZones(t *testing.T) {
	s := zoned(t, "aabbccc")
	s.topic("calls", 30, 3)
	s.set(5, meta.Leaving)
	s.set(6, meta.Leaving)
	s.settleZoned()
	require.Len(t, s.meta.Image().Brokers(), 5)
}

// TestALostReplicaWaitsForNoZone: until it is made anew, one more loss stops its partition.
func TestALostReplicaWaitsForNoZone(t *testing.T) {
	s := zoned(t, "aabbccc")
	s.topic("calls", 60, 3)
	s.dead[6], s.dead[7] = testLimits.RepairAfter, testLimits.RepairAfter
	elsewhere := 0
	for _, a := range s.plan() {
		if a.Add != 5 {
			elsewhere++
		}
	}
	require.Positive(t, elsewhere)
	s.settle()
	require.Zero(t, s.crowded())
}

// TestAReplicaTooManyIsNotCopied: the topic was given fewer replicas, and then a broker leaves or is lost.
func TestAReplicaTooManyIsNotCopied(t *testing.T) {
	for name, gone := range map[string]func(*sim){
		"leaves": func(s *sim) { s.set(4, meta.Leaving) },
		"dead":   func(s *sim) { s.dead[4] = testLimits.RepairAfter },
	} {
		t.Run(name, func(t *testing.T) {
			s := zoned(t, "xxxx")
			s.topic("calls", 60, 3)
			s.want("calls", 2)
			gone(s)
			replicas, _ := s.counts()
			for replicas[4] > 0 {
				for _, a := range s.plan() {
					require.False(t, a.Kind == Begin && a.Add != 0, "%+v", a)
				}
				s.finish()
				replicas, _ = s.counts()
			}
		})
	}
}
