package main

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
	"github.com/trunkline/trunkline/internal/ops/health/healthtest"
	"github.com/trunkline/trunkline/protocol"
)

func TestTransactionListKeepsTextAndReportsGaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		odd, native := healthtest.Ongoing("a\tb\n", 2*time.Minute), healthtest.Ongoing("native-1", time.Second)
		odd.Owner, odd.Client = "billing", "\x1b[2J\t"
		native.Native, native.State, native.Timeout = true, client.TransactionPrepareCommit, 8*time.Second
		a := healthtest.Coordinators{List: client.TransactionList{
			Transactions: []client.TransactionInfo{odd, native}, Unavailable: []protocol.Partition{3}, Omitted: 2,
		}}
		var out, errOut strings.Builder
		cmd := transactionList(nil)
		cmd.SetOut(&out)
		cmd.SetErr(&errOut)
		const incomplete = "the list may be incomplete: no coordinator responded for __transaction_state/3"
		require.ErrorContains(t, printTransactions(t.Context(), a, cmd), incomplete)
		require.Equal(t, `TRANSACTION  PROTOCOL  STATE       AGE   TIMEOUT  OWNER    CLIENT     PARTITIONS
a%09b%0A     kafka     ongoing     2m0s  15m0s    billing  \x1b[2J\t  calls/0, #9/1
native-1     native    committing  1s    8s       -        -          calls/0, #9/1
`, out.String())
		require.Contains(t, errOut.String(), "omits 2 younger transactions")

		ids, err := ongoingTransactions(t.Context(), a)
		require.NoError(t, err)
		require.Equal(t, []string{"a%09b%0A"}, ids)

		out.Reset()
		a.List.Transactions = a.List.Transactions[:1]
		require.NoError(t, cmd.Flags().Set("json", "true"))
		require.ErrorContains(t, printTransactions(t.Context(), a, cmd), incomplete)
		require.JSONEq(t, `{"unavailable": [3], "omitted": 2, "transactions": [{
			"id": "a%09b%0A", "protocol": "kafka", "state": "ongoing", "owner": "billing", "client": "\u001b[2J\t",
			"started": "1999-12-31T23:58:00Z", "age_ms": 120000, "timeout_ms": 900000,
			"partitions": [{"topic": "calls", "topic_id": 1, "partition": 0}, {"topic": "", "topic_id": 9, "partition": 1}]}]}`, out.String())
	})
}

func TestTransactionCommandsWithoutTransactions(t *testing.T) {
	t.Setenv("TRUNKLINE_CONTEXT", clienttest.New(t).ContextFile(t))
	out, _, err := command(t, "", "transaction", "list", "--json")
	require.NoError(t, err)
	require.JSONEq(t, `{"transactions": [], "unavailable": [], "omitted": 0}`, out)
	_, _, err = command(t, "", "transaction", "abort", "a%20b%00")
	require.ErrorContains(t, err, `"a b\x00" has no open transaction; `+"`trunkline transaction list` lists them")
	_, _, err = command(t, "", "transaction", "abort", "100%")
	require.ErrorContains(t, err, "write %25")
}
