package health_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
	"github.com/trunkline/trunkline/protocol"
)

// silent is a cluster that never lists its transactions.
type silent struct{}

func (silent) Transactions(ctx context.Context) (client.TransactionList, error) {
	<-ctx.Done()
	return client.TransactionList{}, ctx.Err()
}

func withTransactions(t *testing.T, a health.TransactionAdmin) *health.Snapshot {
	c := healthtest.Healthy()
	c.Topics = append(c.Topics, client.Topic{ID: 2, Name: protocol.TransactionsTopic, Replicas: 3, Config: client.TopicConfig{Compacted: true}})
	c.ReadTransactions(t.Context(), a)
	return c
}

func TestLongTransactionIsNamedWithItsCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		skewed := healthtest.Ongoing("skewed", time.Hour)
		skewed.Timeout = time.Minute
		open := []client.TransactionInfo{skewed, healthtest.Ongoing("a `b`\n", 5*time.Minute), healthtest.Ongoing("young", time.Minute)}
		require.Equal(t, []health.Finding{{
			Severity: health.Warning, Code: "transaction_open", Resource: "cluster", Affected: []string{"a%20%60b%60%0A"},
			Text: "Transaction a%20%60b%60%0A has been open for 5m0s, and holds up the readers of calls/0, #9/1.",
			ToDo: "Check its producer. The transaction times out in 10m0s. To discard it now, run `trunkline transaction abort a%20%60b%60%0A`.",
		}}, withTransactions(t, healthtest.Coordinators{List: client.TransactionList{Transactions: open}}).Diagnose())
	})
}

func TestDecidedTransactionWaitsForItsPartitions(t *testing.T) {
	committed := healthtest.Ongoing("billing", time.Hour)
	committed.State = client.TransactionPrepareCommit
	c := withTransactions(t, healthtest.Coordinators{List: client.TransactionList{Transactions: []client.TransactionInfo{committed}}})
	healthtest.Kill(c, 2, time.Hour)
	healthtest.Kill(c, 3, time.Hour)
	found := c.Diagnose()
	f := found[len(found)-1]
	require.Equal(t, "transaction_unfinished", f.Code)
	require.Contains(t, f.Text, "began 1h0m0s ago and is committed")
	require.NotContains(t, f.ToDo, "abort")
	require.Equal(t, []protocol.BrokerID{2, 3}, f.CausedBy)
}

func TestFindingsOfTransactionsAreBounded(t *testing.T) {
	var list client.TransactionList
	for i := range 8 {
		list.Transactions = append(list.Transactions, healthtest.Ongoing(fmt.Sprint("t", i), 2*time.Minute))
	}
	found := withTransactions(t, healthtest.Coordinators{List: list}).Diagnose()
	require.Len(t, found, 6)
	require.Equal(t, "Readers are held up by 3 more open transactions.", found[5].Text)
	require.Equal(t, []string{"t5", "t6", "t7"}, found[5].Affected)
}

func TestUnlistedTransactionsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for why, a := range map[string]health.TransactionAdmin{
			"timed out": silent{},
			"no coordinator responded for __transaction_state/3": healthtest.Coordinators{List: client.TransactionList{Unavailable: []protocol.Partition{3}}},
		} {
			found := withTransactions(t, a).Diagnose()
			require.Len(t, found, 1)
			require.Equal(t, health.Info, found[0].Severity)
			require.Equal(t, "Not all open transactions could be checked: "+why+".", found[0].Text)
		}
	})
}

// TestClusterWithoutTransactionsIsNotAsked: its brokers may be too old to understand the request.
func TestClusterWithoutTransactionsIsNotAsked(t *testing.T) {
	c := healthtest.Healthy()
	c.Topics = append(c.Topics, client.Topic{ID: 2, Name: protocol.TransactionsTopic, Replicas: 3}) // an ordinary topic
	c.ReadTransactions(t.Context(), silent{})
	require.Empty(t, c.Diagnose())
}
