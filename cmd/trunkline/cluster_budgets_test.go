package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestBudgetsNameTheLargestHolder(t *testing.T) {
	brokers := make([]client.BrokerStatus, 2)
	brokers[0].ID, brokers[1].ID = 1, 2
	brokers[0].Budgets = []client.BudgetUsage{{Name: "sockets", Limit: 10, Used: 9, Largest: "acme", LargestUsed: 8}}
	var warnings strings.Builder
	rows := budgetRows(&warnings, brokers)
	require.Len(t, rows, 1)
	require.Equal(t, "1\tsockets\t9\t10\t0\t0\tacme (8)", rows[0].line())
	require.Contains(t, warnings.String(), "broker 2 is too old")
}
