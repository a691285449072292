package process

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/fault"
)

func TestPanicsReachEveryPoint(t *testing.T) {
	require.Len(t, panicLeader.New(&fault.Stage{}).(*strike).blows, 15)
	require.Len(t, panicFollower.New(&fault.Stage{}).(*strike).blows, len(replicaPoints))
}
