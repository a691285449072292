package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
	"github.com/trunkline/trunkline/internal/ops/jsonrecord"
)

func TestMessageCommands(t *testing.T) {
	b := clienttest.New(t)
	t.Setenv("TRUNKLINE_CONTEXT", b.ContextFile(t))
	mustRun(t, "topic create texts --partitions 4")
	var input strings.Builder
	for i := range 40 {
		fmt.Fprintln(&input, i)
	}
	printed, _, err := command(t, input.String(), arguments("pub texts --key-field 1 --deliver-in 1h --print-ids")...)
	require.NoError(t, err)
	ids := strings.Fields(printed)
	require.Len(t, ids, 40)
	_, _, err = command(t, "", "message", "cancel", "texts", ids[0])
	require.ErrorContains(t, err, "no shared subscription")

	w, err := b.Connect(t).Worker(t.Context(), "texts", "delivery", client.StartAt(client.Earliest()))
	require.NoError(t, err)
	out, _ := mustRun(t, "message show texts "+ids[0])
	require.Regexp(t, ids[0]+` +delivery +scheduled +\d{4}-\S+Z +- +16 +0 +-`, out)
	out, _ = mustRun(t, "message reschedule texts --deliver-in 0s "+ids[29])
	require.Equal(t, "rescheduled 1 of 1 message\n", out)
	j, err := w.Receive(t.Context())
	require.NoError(t, err)
	require.Equal(t, "29", string(j.Value), "the IDs are in the order of the input")

	_, _, err = command(t, printed+"29\n", arguments("message cancel texts -")...)
	require.ErrorContains(t, err, "line 41")
	out, _, err = command(t, printed+"\n"+ids[0], arguments("message cancel texts -")...)
	require.ErrorIs(t, err, errReported)
	require.Regexp(t, `^ID .*\n`+ids[29]+` +delivery +leased .*too_late: a worker holds the message\ncancelled 39 of 40 messages\n$`, out)
	out, _ = mustRun(t, "message show texts --json --subscription delivery "+ids[0])
	var rows []jsonrecord.Status
	require.NoError(t, json.Unmarshal([]byte(out), &rows))
	require.Equal(t, []jsonrecord.Status{{ID: rows[0].ID, Subscription: "delivery", State: "cancelled", Outcome: "cancelled", EndedAt: rows[0].EndedAt}}, rows)

	require.NoError(t, w.Reject("no such\x1b number", j))
	require.NoError(t, w.Commit(t.Context()))
	out, _ = mustRun(t, "message show texts "+ids[29])
	require.Regexp(t, ` +delivery +rejected +- +- +- +1 +-`, out)
	for _, arguments := range []string{ids[29], "--key 29", "--key 29 --since 1h"} {
		out, _ = mustRun(t, "message trace texts "+arguments)
		require.Regexp(t, `^`+ids[29]+` was published at \S+Z\nTOPIC.*\ntexts +`+ids[29]+` +delivery +rejected +\S+Z +1 +no such[^\x1b]* number`, out)
	}
	out, _ = mustRun(t, "message trace texts --key 29 --until 1h")
	require.Contains(t, out, "no message")
	_, _, err = command(t, "", arguments("message trace texts")...)
	require.ErrorContains(t, err, "either an ID")
}

func TestDeliveryTime(t *testing.T) {
	now := time.Date(2026, 3, 1, 8, 0, 0, 0, time.UTC)
	at, err := deliveryTime(now, 0, "2026-03-01T09:00:00Z", true)
	require.NoError(t, err)
	require.Equal(t, time.Hour, at.Sub(now))
	for text, want := range map[string]string{"2025-03-01T09:00:00Z": "in the past", "2h": "not a time", "": "not a time"} {
		_, err = deliveryTime(now, 0, text, true)
		require.ErrorContains(t, err, want)
	}
	at, err = deliveryTime(now, time.Hour, "", false)
	require.NoError(t, err)
	require.Zero(t, at, "a delay is counted on the brokers' clock")
	_, err = deliveryTime(now, -1, "", false)
	require.ErrorContains(t, err, "negative")
}

func TestPubDeliverAt(t *testing.T) {
	t.Setenv("TRUNKLINE_CONTEXT", clienttest.New(t).ContextFile(t))
	mustRun(t, "topic create texts")
	mustRun(t, "subscription create texts delivery --shared")
	at := time.Now().Add(48 * time.Hour).Format(time.RFC3339)
	id, _, err := command(t, "hello\n", arguments("pub texts --print-ids --deliver-at "+at)...)
	require.NoError(t, err)
	out, _ := mustRun(t, "message show texts "+strings.TrimSpace(id))
	require.Contains(t, out, at)
	for flags, want := range map[string]string{
		at + " --expires-in 1d": "would expire", at + " --deliver-in 1d": "deliver-in", at + " --format json": "each line sets it",
		"2020-03-01T08:00:00Z": "in the past",
	} {
		_, _, err = command(t, "hello\n", arguments("pub texts --deliver-at "+flags)...)
		require.ErrorContains(t, err, want)
	}
}

func TestACampaignIsOneCommand(t *testing.T) {
	b := clienttest.New(t)
	t.Setenv("TRUNKLINE_CONTEXT", b.ContextFile(t))
	mustRun(t, "topic create texts --partitions 4")
	mustRun(t, "subscription create texts delivery --shared")
	var records []client.Record
	for i := range 40 {
		records = append(records, client.Record{
			Key: fmt.Appendf(nil, "%s/%d", []string{"ch", "de"}[i%2], i), DeliverAfter: time.Hour, ExpiresAfter: time.Duration(2+i/2) * time.Hour,
			Headers: []client.Header{{Key: "campaign", Value: []byte([]string{"spring", "spring=2"}[i/30])}},
		})
	}
	for _, r := range b.Connect(t).PublishAll(t.Context(), "texts", records...) {
		require.NoError(t, r.Err)
	}
	out, _ := mustRun(t, "message count texts --header campaign=spring")
	require.Equal(t, "selected 30 waiting messages\n", out)
	out, _, err := command(t, "", arguments("message reschedule texts --key-pattern ch/# --deliver-in 150m")...)
	require.ErrorContains(t, err, "expires")
	require.Equal(t, "rescheduled 19 waiting messages; 1 more could not be changed\n", out)
	for _, want := range []string{"15", "0"} {
		out, _ = mustRun(t, "message cancel texts --header campaign=spring --key-pattern ch/#")
		require.Equal(t, "cancelled "+want+" waiting messages\n", out)
	}
	out, _ = mustRun(t, "message count texts --key-pattern # --json")
	require.JSONEq(t, `{"waiting": 25, "leased": 0, "refused": 0}`, out)
	for flags, want := range map[string]string{
		"--header a=b --header campaign=spring": "only one",
		"--header campaign=":                    "NAME=VALUE", "--header campaign=spring --key-pattern=": "empty", "--key-pattern #/x": "#", "--key-pattern # t1-p0-o0": "either",
	} {
		_, _, err = command(t, "", arguments("message cancel texts "+flags)...)
		require.ErrorContains(t, err, want)
	}
}
