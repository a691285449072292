package httpbudget

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/budget"
)

func TestClaimedConnectionOutlastsAStorm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &Budgets{
			Connections: budget.Demand{new(budget.SlotTable).NewSlots("sockets", "connections", 4)},
			Identify: func(_ context.Context, token string) (budget.Owner, bool) {
				return budget.Owner{Account: token}, token == "valid"
			},
		}
		var displaced []string
		for _, token := range []string{"valid", "wrong"} {
			lease, err := b.Connections.TryAcquire("proxy", func() { displaced = append(displaced, token) })
			require.NoError(t, err)
			Claim(ConnContext(t.Context(), &conn{budgets: b, lease: lease}), token)
		}
		for range 100 {
			time.Sleep(time.Second)
			_, err := b.Connections.TryAcquire("proxy", func() {})
			require.NoError(t, err)
		}
		require.Equal(t, []string{"wrong"}, displaced)
	})
}
