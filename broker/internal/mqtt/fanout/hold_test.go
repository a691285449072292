package fanout

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/budget"
)

func TestAForcedHoldLeavesRoomForOtherAccounts(t *testing.T) {
	h := &Hub{cfg: Config{Budget: budget.NewPool("deliveries", "bytes", 1000)}}
	large, small := &Message{Size: 2000, hub: h}, &Message{Size: 100, hub: h}
	large.ForceHold(budget.Holder{Account: "acme"})
	require.False(t, small.TryHold(budget.Holder{Account: "acme"}))
	require.True(t, small.TryHold(budget.Holder{Account: "bolt"}))
	large.Release("acme")
	small.Release("bolt")
	require.Zero(t, h.cfg.Budget.Usage().Used)
}
