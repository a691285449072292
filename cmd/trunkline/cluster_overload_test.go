package main

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestStatusShowsWhoIsHeldBack(t *testing.T) {
	o := &client.OverloadStatus{
		Cause: "disk", Duration: time.Minute, Class: 31, ReducePercent: 40, Delay: 2500 * time.Microsecond,
		HeldBack: []client.HeldBack{{Account: "campaigns", Class: 31, Bytes: 20 << 20, Wait: 90 * time.Second}}, HeldBackTotal: 1,
	}
	brokers := []client.BrokerStatus{{Broker: client.Broker{ID: 1}}, {Broker: client.Broker{ID: 2}, Overload: o}}
	var out strings.Builder
	require.NoError(t, printOverload(&out, brokers))
	require.Equal(t, `
Broker 2 has been overloaded for 1m0s, because its disk is saturated. Class 31 is reduced by 40%.
HELD BACK  CLASS  BYTES   TOTAL WAIT
campaigns  31     20 MiB  1m30s
`, out.String())

	row := newBrokerRow(brokers[1])
	require.Equal(t, "overloaded", row.state())
	encoded, err := json.Marshal(row.Overload)
	require.NoError(t, err)
	require.JSONEq(t, `{"cause": "disk", "duration_ms": 60000, "class": 31, "reduce_percent": 40, "delay_ms": 2.5, "held_back_total": 1,
		"held_back": [{"account": "campaigns", "class": 31, "bytes": 20971520, "wait_ms": 90000}]}`, string(encoded))

	o.HeldBack, o.HeldBackTotal = slices.Repeat([]client.HeldBack{{Account: "\x1b[2J"}}, 100), 250
	require.NoError(t, printOverload(&out, brokers))
	require.Contains(t, out.String(), "\nand 240 more; --json lists 100 in all\n")
	require.NotContains(t, out.String(), "\x1b")
}
