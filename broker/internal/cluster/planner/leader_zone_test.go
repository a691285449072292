package planner

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

func TestLeadersSettleInTheLeaderZone(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newSim(t)
		zones := rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c", "d"}), 3, 8).Draw(t, "zones")
		for i, zone := range zones {
			s.register(protocol.BrokerID(i+1), zone, i < 3)
		}
		replicas, distinct := rapid.IntRange(1, 3).Draw(t, "replicas"), slices.Compact(slices.Sorted(slices.Values(zones)))
		s.topic("calls", rapid.Uint32Range(1, 24).Draw(t, "partitions"), uint32(replicas))
		for _, s.leaderZone = range distinct {
			s.settle()
			for _, p := range s.meta.Image().Topics()[0].Partitions {
				spanned := xslices.Map(p.Replicas, func(r meta.Replica) string { return zones[r.Broker-1] })
				require.Equal(t, s.leaderZone, spanned[0])
				slices.Sort(spanned)
				require.Len(t, slices.Compact(spanned), min(replicas, len(distinct)))
			}
		}
		s.leaderZone = "unknown"
		s.settle()
		require.Contains(t, checkLeaderZone(s.meta.Image(), s.leaderZone), `no broker is in zone "unknown"`)
		require.Empty(t, checkLeaderZone(s.meta.Image(), zones[0]))
		s.leaderZone = ""
		require.Zero(t, s.settle(), "a zone without brokers is the same as none")
	})
}

func TestFiveReplicasLeaveNoMajorityInOneZone(t *testing.T) {
	s, zones := newSim(t), []string{"a", "b", "c", "a", "a", "b"}
	for i, zone := range zones {
		if s.register(protocol.BrokerID(i+1), zone, i < 3); i == 4 {
			s.topic("calls", 4, 5)
		}
	}
	s.settle()
	for _, p := range s.meta.Image().Topics()[0].Partitions {
		require.Equal(t, 2, xslices.Count(p.Replicas, func(r meta.Replica) bool { return zones[r.Broker-1] == "a" }))
	}
}
