package client

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestHistoriesOfReplicasCountOnce(t *testing.T) {
	series := func(perMinute, from uint64, steps uint32, replicas ...protocol.BrokerID) wire.HistorySeries {
		return wire.HistorySeries{Replicas: replicas, Samples: []wire.HistorySample{{Time: from, Steps: steps, RecordsPerMinute: perMinute}}}
	}
	merged := mergeHistories(map[protocol.BrokerID]*wire.History{
		1: {Series: []wire.HistorySeries{series(60, 10, 2, 1, 2, 3)}},
		2: {Series: []wire.HistorySeries{series(60, 10, 2, 1, 2, 3), series(120, 10, 2, 2, 4, 5)}},
		3: {Series: []wire.HistorySeries{series(6000, 20, 1, 1, 2, 3)}}, // it has restarted and is catching up
	})
	require.Equal(t, []HistorySample{{Time: time.Unix(10, 0), RecordsPerSecond: 3}, {Time: time.Unix(20, 0), RecordsPerSecond: 3}}, merged)
}
