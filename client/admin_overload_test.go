package client

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/wire"
)

func TestABrokersStatusHasItsOverload(t *testing.T) {
	var s BrokerStatus
	s.fill(&wire.ClusterStatus{})
	require.Nil(t, s.Overload)
	s.fill(&wire.ClusterStatus{Overload: &wire.OverloadStatus{
		Cause: wire.CauseDisk, SinceMillis: 2000, Class: 24, ReducePercent: 40, DelayMicros: 3000,
		HeldBack: []wire.HeldBack{{Account: "campaigns", Class: 28, Bytes: 5, WaitMillis: 6000}}, HeldBackTotal: 7,
	}})
	require.Equal(t, &OverloadStatus{
		Cause: "disk", Duration: 2 * time.Second, Class: 24, ReducePercent: 40, Delay: 3 * time.Millisecond,
		HeldBack: []HeldBack{{Account: "campaigns", Class: 28, Bytes: 5, Wait: 6 * time.Second}}, HeldBackTotal: 7,
	}, s.Overload)
}
