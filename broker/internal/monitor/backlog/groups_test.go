package backlog

import (
	"context"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestGroupsShareTheLagMetrics(t *testing.T) {
	x, reg := newWorld(), prometheus.NewPedanticRegistry()
	cfg := x.w.cfg
	cfg.Registerer = reg
	cfg.GroupOffsets = func(_ context.Context, visit func([]wire.GroupOffset)) {
		visit([]wire.GroupOffset{
			{Group: "billing", Topic: "calls", Partition: 3, Offset: 70},
			{Group: "billing", Topic: "calls", Partition: 4, Offset: 0}, // another broker leads it
			{Group: "caught-up", Topic: "calls", Partition: 3, Offset: 95},
			{Group: "expired", Topic: "calls", Partition: 3, Offset: 5},
			{Group: "\xff", Topic: "calls", Partition: 3, Offset: 500},
		})
	}
	x.w, x.log.start = New(cfg), 20
	x.log.aborted = map[protocol.Offset]protocol.Offset{95: 100}
	x.log.cursors["billing"] = state.Cursor{Offset: 90}
	x.look(0)
	x.w.pollGroups(t.Context())
	require.NoError(t, testutil.GatherAndCompare(reg, strings.NewReader(`
# HELP `+nameRecords+` `+helpRecords+`
# TYPE `+nameRecords+` gauge
`+nameRecords+`{subscription="billing",topic="calls"} 10
`+nameRecords+`{kind="group",subscription="billing",topic="calls"} 30
`+nameRecords+`{kind="group",subscription="caught-up",topic="calls"} 0
`+nameRecords+`{kind="group",subscription="expired",topic="calls"} 80
`+nameRecords+`{kind="group",subscription="\"\\xff\"#ff000000",topic="calls"} 0
`), nameRecords))
}
