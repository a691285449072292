package transaction

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/coordinator"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestTenantsHaveSeparateIDs(t *testing.T) {
	simulate(t, func(w *world) {
		w.cfg.Tenancy = func(account string) (by coordinator.Tenancy) {
			if by.Account = account; account != "" {
				by.Prefixes = func(account string) []string { return []string{account + "."} }
			}
			return by
		}
		ctx, acme, bolt := w.Context(), Caller{Account: "acme"}, Caller{Account: "bolt"}
		first, err := w.Init(ctx, acme, "app", time.Minute, Producer{})
		require.NoError(w, err)
		second, err := w.Init(ctx, bolt, "app", time.Minute, Producer{})
		require.NoError(w, err)
		w.failover()
		for by, p := range map[Caller]Producer{acme: first, bolt: second} {
			_, err := w.Join(ctx, by, &wire.JoinTransaction{ID: "app", Producer: p.ID, Add: true, Partitions: []wire.Participant{{Topic: 1}}})
			require.NoError(w, err)
		}
		info, err := w.Describe(ctx, bolt, "app")
		require.NoError(w, err)
		require.NoError(w, w.Abort(ctx, info.ID), "an operator uses the stored name")
		_, err = w.End(ctx, bolt, "app", second, true, false)
		require.ErrorIs(w, err, protocol.ErrTransactionAborted)
		_, err = w.End(ctx, acme, "app", first, true, false)
		require.NoError(w, err)

		time.Sleep(2 * idRetention)
		_, err = w.Init(ctx, acme, info.ID, time.Minute, Producer{})
		require.ErrorIs(w, err, protocol.ErrForbidden, "the separate name stays reserved")
	})
}

func TestOneAccountCannotTakeAllMemoryForIDs(t *testing.T) {
	pool := budget.NewPool("", "", 50*entryBytes)
	simulate(t, func(w *world) {
		w.cfg.Budgets.TransactionalIDs = pool
		open := func(account string, n int) error {
			_, err := w.Init(w.Context(), Caller{Account: account}, fmt.Sprint(account, n), time.Minute, Producer{})
			return err
		}
		for n := 0; open("acme", n) == nil; n++ {
			require.Less(w, n, 50)
		}
		used := pool.Usage().Used
		w.failover()
		require.Equal(w, used, pool.Usage().Used)
		require.NoError(w, open("acme", 0))
		require.NoError(w, open("bolt", 0))
	})
	require.Zero(t, pool.Usage().Used)
}
