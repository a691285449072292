package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
	"github.com/trunkline/trunkline/internal/ops/jsonsession"
	"github.com/trunkline/trunkline/protocol"
)

func TestSessionListJoinsPagesAndReportsGaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		since := time.Now().Add(-time.Minute)
		pages := map[string]client.SessionPage{
			"":  {Sessions: []client.SessionInfo{{ID: "a\x1b[2J", Broker: 2, Since: since}}, Next: "b"},
			"b": {Next: "c"},
			"c": {Sessions: []client.SessionInfo{{ID: "c", Owner: "meters", Since: since, Expiry: time.Hour}}, Next: "d e", Unavailable: []protocol.Partition{3}},
		}
		var limits []int
		read := func(_ context.Context, q client.SessionQuery) (client.SessionPage, error) {
			limits = append(limits, q.Limit)
			return pages[q.From], nil
		}
		all, err := readSessions(t.Context(), read, client.SessionQuery{Limit: 1})
		require.NoError(t, err)
		require.Equal(t, pages[""], all)
		all, err = readSessions(t.Context(), read, client.SessionQuery{Limit: 5})
		require.NoError(t, err)
		require.Equal(t, []int{1, 5, 4, 4}, limits)

		var out, errOut strings.Builder
		cmd := sessionList(nil)
		cmd.SetOut(&out)
		cmd.SetErr(&errOut)
		require.ErrorContains(t, printSessions(cmd, jsonsession.NewList(all)), "no coordinator responded for __mqtt_sessions/3")
		require.Equal(t, `CLIENT ID  OWNER   STATE      BROKER  FOR   EXPIRES
a%1B%5B2J  -       connected  2       1m0s  at disconnection
c          meters  offline    -       1m0s  in 59m0s
`, out.String())
		require.Equal(t, "the list continues: add --start d%20e\n", errOut.String())
	})
}

func TestSessionDetailsKeepText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := jsonsession.NewDetails(&client.SessionDetails{
			SessionInfo:    client.SessionInfo{ID: "meter 1", Since: time.Now().Add(-time.Minute), Expiry: time.Hour},
			Will:           &client.SessionWill{Topic: "mqtt", Key: "gone/\x1b", Delay: 2 * time.Minute, Due: time.Now().Add(time.Minute)},
			Subscriptions:  []client.SessionSubscription{{Filter: "a/\t\n/#", QoS: 2}},
			Unacknowledged: 3, Topics: []client.SessionLag{{Topic: "mqtt", Measured: true, Behind: 7, Removed: 1}, {Topic: "chat"}},
		})
		var out strings.Builder
		require.NoError(t, printSession(&out, d))
		require.Equal(t, `client ID       meter%201
owner           -
state           offline since 1999-12-31T23:59:00Z
expires         in 59m0s
will            key "gone/\x1b" of topic mqtt, due at 2000-01-01T00:01:00Z
unacknowledged  3

FILTER    QOS
a/\t\n/#  2

TOPIC  BEHIND  REMOVED
mqtt   7       1
chat   ?       ?
`, out.String())
		out.Reset()
		require.NoError(t, printJSON(&out, d))
		require.JSONEq(t, `{"id": "meter%201", "owner": "", "connected": false, "broker": 0, "since": "1999-12-31T23:59:00Z", "age_ms": 60000,
			"expiry_ms": 3600000, "expires": "2000-01-01T00:59:00Z", "live": false, "unacknowledged": 3,
			"will": {"topic": "mqtt", "key": "gone/\u001b", "delay_ms": 120000, "due": "2000-01-01T00:01:00Z"},
			"subscriptions": [{"filter": "a/\t\n/#", "qos": 2}],
			"topics": [{"topic": "mqtt", "measured": true, "behind": 7, "removed": 1}, {"topic": "chat", "measured": false, "behind": 0, "removed": 0}]}`, out.String())
	})
}

func TestSessionCommandsWithoutSessions(t *testing.T) {
	t.Setenv("TRUNKLINE_CONTEXT", clienttest.New(t).ContextFile(t))
	out, _, err := command(t, "", "session", "list", "--json")
	require.NoError(t, err)
	require.JSONEq(t, `{"sessions": [], "next": "", "unavailable": []}`, out)
	for _, verb := range []string{"describe", "delete"} {
		_, _, err = command(t, "", "session", verb, "a%20b%1B")
		require.ErrorContains(t, err, `there is no session "a b\x1b"; `+"`trunkline session list` lists them")
		_, _, err = command(t, "", "session", verb, "100%")
		require.ErrorContains(t, err, "write %25")
	}
	_, _, err = command(t, "", "session", "list", "--limit", "0")
	require.ErrorContains(t, err, "at least 1")
}
