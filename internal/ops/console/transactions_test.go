package console

import (
	"context"
	"fmt"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
	"github.com/trunkline/trunkline/protocol"
)

func TestTransactionRequests(t *testing.T) {
	v := open(t, Config{Local: true})
	var list map[string]any
	require.Equal(t, 200, v.ask("GET", "/api/v1/transactions", "", &list))
	require.Equal(t, map[string]any{"total": 0.0, "transactions": []any{}, "unavailable": []any{}, "omitted": 0.0}, list)
	var wrong problem
	require.Equal(t, 404, v.ask("POST", "/api/v1/transactions/abort", `{"id":"a%20b%FF"}`, &wrong))
	require.Contains(t, wrong.Error, `"a b\xff" has no open transaction`)
	require.Equal(t, 400, v.ask("POST", "/api/v1/transactions/abort", `{"id":"100%"}`, nil))
	require.Equal(t, 400, v.ask("POST", "/api/v1/transactions/abort", `{}`, nil))
}

func TestTransactionsAreSearchedAndPaged(t *testing.T) {
	all := &health.Transactions{Unavailable: []protocol.Partition{3}, Omitted: 2}
	for i := range pageSize + 1 {
		all.Open = append(all.Open, health.Transaction{ID: fmt.Sprint("t", i), Partitions: make([]health.TransactionPartition, maxPartitions+1)})
	}
	all.Open[7].Partitions[maxPartitions].Topic = "calls"
	find := func(search string, from int) transactionList {
		return newTransactionList(all, searchMatcher(httptest.NewRequestWithContext(t.Context(), "GET", "/?search="+search, nil)), from)
	}
	require.Len(t, find("", 0).Transactions, pageSize)
	require.Equal(t, "t50", find("", pageSize).Transactions[0].ID)
	row := transactionRow{health.Transaction{ID: "t7", Partitions: make([]health.TransactionPartition, maxPartitions)}, maxPartitions + 1}
	require.Equal(t, transactionList{1, []transactionRow{row}, all.Unavailable, 2}, find("CALL", 0))
}

// slowCoordinators answers after a broker's wait for a missing coordinator.
type slowCoordinators struct{ healthtest.Coordinators }

func (c slowCoordinators) Transactions(context.Context) (client.TransactionList, error) {
	time.Sleep(2 * time.Second)
	return c.List, nil
}

func TestOverviewDoesNotWaitForMissingCoordinator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cache responseCache
		var a slowCoordinators
		a.List.Transactions = []client.TransactionInfo{healthtest.Ongoing("billing", 2*time.Minute)}
		look := func(pause time.Duration) (*health.Transactions, error) {
			defer time.Sleep(pause)
			start := time.Now()
			list, err := cache.recentTransactions(t.Context(), a)
			require.Equal(t, transactionsWait, time.Since(start))
			return list, err
		}
		_, err := look(2 * time.Second)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		list, err := look(2 * transactionsTTL)
		require.NoError(t, err)
		require.Len(t, list.Open, 1)
		_, err = look(2 * time.Second)
		require.ErrorIs(t, err, context.DeadlineExceeded, "the previous list is too old")
	})
}
