package backlog

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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

func TestStalledGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newWorld()
		x.log.markers, x.log.aborted = map[protocol.Offset]bool{90: true, 99: true}, map[protocol.Offset]protocol.Offset{91: 99}
		groups := map[string]*wire.GroupOffset{
			"stuck": {Offset: 50, Consumer: "m"}, "slow": {Consumer: "m"}, "stopped": {Offset: 50},
			"idle": {Offset: 100, Consumer: "m"}, "before-markers": {Offset: 90, Consumer: "m"},
		}
		x.w.cfg.GroupOffsets = func(_ context.Context, visit func([]wire.GroupOffset)) {
			for name, o := range groups {
				o.Group, o.Topic, o.Partition = name, "calls", 3
				visit([]wire.GroupOffset{*o})
			}
		}
		after := func(d time.Duration) (stalled []string) {
			for range d / x.w.cfg.Every {
				time.Sleep(x.w.cfg.Every)
				x.w.pollGroups(t.Context())
			}
			for _, l := range x.w.cfg.Problems.List(time.Now()) {
				require.Equal(t, protocol.ProblemGroupStalled, l.Kind)
				for _, c := range l.Cases {
					stalled = append(stalled, c.Subscription)
				}
			}
			groups["slow"].Offset++
			return stalled
		}
		require.Empty(t, after(4*time.Minute))
		require.Equal(t, []string{"stuck"}, after(4*time.Minute))

		x.log.next++
		groups["stuck"].Consumer = ""
		require.Equal(t, []string{"stuck"}, after(unassignedAfter/2), "a rebalance does not end a stall, and the record is new")
		require.Empty(t, after(4*time.Minute))
		groups["idle"].Offset++
		require.Equal(t, []string{"before-markers"}, after(time.Minute))
		groups["before-markers"].Offset = 101
		require.Empty(t, after(x.w.cfg.Every))
	})
}

func TestEndlessRebalances(t *testing.T) {
	x := newWorld()
	groups := []Rebalancing{{Name: "deploying", For: rebalancingAfter - time.Second}, {Name: "endless", For: rebalancingAfter}}
	x.w.cfg.Rebalancing = func() []Rebalancing { return groups }
	x.w.watchRebalances(x.now)
	require.Equal(t, []ProblemList{{protocol.ProblemGroupRebalancing, []Stall{
		{Subscription: "endless", For: rebalancingAfter, Why: "generations in that time: 0; members now: 0"},
	}, 1}}, x.w.cfg.Problems.List(x.now))
	groups = nil
	x.w.watchRebalances(x.now)
	require.Empty(t, x.w.cfg.Problems.List(x.now))
}
