package main

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

func TestSeekTimes(t *testing.T) {
	now := time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)
	for text, want := range map[string]time.Time{
		"90m": now.Add(-90 * time.Minute), "7d": now.Add(-7 * 24 * time.Hour), "2026-03-01T08:00:00Z": time.Date(2026, 3, 1, 8, 0, 0, 0, time.UTC),
		"2026-03-01T08:00:00+02:00": time.Date(2026, 3, 1, 6, 0, 0, 0, time.UTC), "2026-03-01 08:00": time.Date(2026, 3, 1, 8, 0, 0, 0, time.Local),
		"2026-03-01": time.Date(2026, 3, 1, 0, 0, 0, 0, time.Local),
	} {
		got, err := parseTime(now, text)
		require.NoError(t, err, text)
		require.True(t, want.Equal(got), "%s is %v", text, got)
	}
	for _, text := range []string{"", "yesterday", "-5m", "1700000000", "01.03.2026"} {
		_, err := parseTime(now, text)
		require.ErrorContains(t, err, "neither a time", text)
	}
}

// TestSeekSaysWhereTo refuses what would skip records by a slip.
func TestSeekSaysWhereTo(t *testing.T) {
	for _, tc := range [][]string{
		{"--to-time=2999-01-01T00:00:00Z", "in the future"}, {"--to-time=", "neither a time"}, {"--to-latest=false", "no target position"},
		{"--shift=0", "no target position"}, {"--to-time=2h", "no cluster"}, {"--shift=-1", "no cluster"}, {"--to-offset=0", "no cluster"},
	} {
		cmd := subscriptionSeek(new(string))
		cmd.SetArgs([]string{"calls", "billing", tc[0]})
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		require.ErrorContains(t, cmd.ExecuteContext(t.Context()), tc[1], tc[0])
	}
}

// TestTopicsWithoutLeaders do not hide the others, and are not waited for one after the other.
func TestTopicsWithoutLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var topics []string
		for i := range 40 {
			topics = append(topics, fmt.Sprint("t", i))
		}
		began := time.Now()
		rows, err := subscriptionRows(topics, func(topic string) ([]client.SubscriptionLag, error) {
			if topic == "t0" || topic == "t39" {
				return []client.SubscriptionLag{{Subscription: "s"}}, nil
			}
			time.Sleep(2 * time.Second)
			return nil, errors.New(topic + " has no leader")
		})
		require.Less(t, time.Since(began), callTimeout/2)
		require.Len(t, rows, 2)
		require.Equal(t, "t39", rows[1].Topic)
		require.EqualError(t, err, "t1 has no leader\nt2 has no leader\nt3 has no leader\nand 35 more topics")
	})
}

func TestMovesDoNotCountGaps(t *testing.T) {
	var out bytes.Buffer
	moves := []client.CursorMove{{Existed: true, From: 102, To: 4}, {Existed: true, From: 4, To: 102}, {Existed: true, From: 5, To: 100}}
	require.NoError(t, printMoves(&out, moves, map[int]protocol.Gaps{0: {{From: 5, To: 100}}}, false))
	require.Regexp(t, ` -3\n.* \+3\n.* 0\n`, out.String())
}

func TestMovesAreShown(t *testing.T) {
	var out bytes.Buffer
	require.NoError(t, printMoves(&out, []client.CursorMove{
		{Partition: 0, Existed: true, From: 10, To: 4}, {Partition: 1, Existed: true, From: 4, To: 10}, {Partition: 2, To: 7},
	}, nil, true))
	require.Equal(t, `PARTITION  FROM  TO  CHANGE
0          10    4   -6
1          4     10  +6
2          -     7   -
nothing was changed: this is a dry run
`, out.String())
}

// TestBehind shows the subscriptions that wait the longest.
func TestBehind(t *testing.T) {
	rows := []subscriptionRow{{Topic: "calls", Subscription: "done"}, {Topic: "calls", Subscription: "old", Unacknowledged: 3}}
	for range 10 {
		rows = append(rows, subscriptionRow{Topic: "calls", Subscription: "slow", Consumers: []string{"a"}, Unacknowledged: 2, OldestMS: 61_000})
	}
	var out bytes.Buffer
	require.NoError(t, printSlowestSubscriptions(&out, rows))
	require.Contains(t, out.String(), "slow          1          2               1m1s    exclusive\n")
	require.NotContains(t, out.String(), "done")
	require.Contains(t, out.String(), "and 2 more: `trunkline subscription list calls`\n")
}

func TestGroupsAreAnotherKind(t *testing.T) {
	row := newSubscriptionRow("calls", client.SubscriptionLag{Subscription: "a\tb\n", Group: true, Consumers: []string{"m"}})
	require.Equal(t, `"a\tb\n"`+"\t1\t0\t-\tgroup", row.cells())
}
