package chaos

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/pause"
)

func TestAlarmsAreJudged(t *testing.T) {
	begin := time.Date(2026, 3, 1, 8, 0, 0, 0, time.UTC)
	away := func(broker int, from, lasts int) Injected {
		e := Event{Row: "long-kill", Fault: "kill", Victims: []int{broker}, Hold: time.Duration(lasts) * time.Second}
		return Injected{Event: e, at: begin.Add(time.Duration(from) * time.Second), Lasted: pause.Millis(e.Hold)}
	}
	twice := []Injected{away(2, 0, 20), away(2, 60, 20)}
	short := []Injected{away(2, 0, 1)}
	const (
		first  = "8 raised 2; 31 cleared 2; "
		second = "68 raised 2; 101 cleared 2; "
	)
	for name, c := range map[string]struct {
		faults []Injected
		events string // second, event, and an alarm's ID or the broker that is unreachable
		want   AlarmResult
		broken string
	}{
		"each once":        {twice, first + second, AlarmResult{Expected: 2, Raised: 2, All: 2}, ""},
		"one for both":     {twice, "8 raised 2; 18 renewed 2; 101 cleared 2", AlarmResult{Expected: 2, Raised: 1, Held: 1, All: 1}, ""},
		"missed":           {twice, first, AlarmResult{Expected: 2, Raised: 1, Missed: 1, All: 1}, "fault 2,"},
		"late":             {twice, first + "81 raised 2; 99 cleared 2", AlarmResult{Expected: 2, Raised: 1, Missed: 1, All: 2}, "no alarm stood"},
		"cleared too soon": {twice, "8 raised 2; 19 cleared 2; " + second, AlarmResult{Expected: 2, Raised: 1, Missed: 1, All: 2}, "fault 1,"},
		"while it stands":  {twice, "7 raised 2; " + first + second, AlarmResult{Expected: 2, Raised: 2, Doubled: 1, All: 2}, "while it stood"},
		"twice a fault":    {twice, "3 raised 2; 5 cleared 2; " + first + second, AlarmResult{Expected: 2, Raised: 2, Doubled: 1, All: 3}, "2 times"},
		"standing":         {twice, first + "68 raised 2", AlarmResult{Expected: 2, Raised: 2, Standing: 1, All: 2}, "stands in the end"},
		"another broker":   {twice, first + second + "70 raised 3; 90 cleared 3", AlarmResult{Expected: 2, Raised: 2, Stray: 1, All: 3}, "broker/3/"},
		"between faults":   {twice, first + "40 raised 2; 50 cleared 2; " + second, AlarmResult{Expected: 2, Raised: 2, Stray: 1, All: 3}, "08:00:40"},
		"beside its cause": {
			twice, first + second + "70 raised cluster/under_replicated; 90 cleared cluster/under_replicated",
			AlarmResult{Expected: 2, Raised: 2, Stray: 1, All: 3}, "under_replicated",
		},
		"no consequences": {
			twice, first + "68 raised broker/2/broker_unreachable; 101 cleared broker/2/broker_unreachable",
			AlarmResult{Expected: 2, Raised: 2, All: 2}, "no consequences",
		},
		"restarts": {
			twice, first + second + "85 raised broker/2/broker_restarts; 600 cleared broker/2/broker_restarts",
			AlarmResult{Expected: 2, Raised: 2, All: 3}, "",
		},
		"other faults":           {short, "0 raised cluster/fragile_topics; 5 raised 3; 20 cleared 3", AlarmResult{All: 1}, ""},
		"other faults, standing": {short, "5 raised 3", AlarmResult{Standing: 1, All: 1}, "stands in the end"},
	} {
		t.Run(name, func(t *testing.T) {
			got := judgeAlarms(c.faults, raisings(alarmEvents(t, begin, c.events)))
			if c.broken == "" {
				require.Empty(t, got.broken)
			} else {
				require.Len(t, got.broken, 1)
				require.Contains(t, got.broken[0], c.broken)
			}
			got.broken = nil
			require.Equal(t, c.want, *got)
		})
	}
}

// alarmEvents makes records as the topic has them. Alarms that are named by their broker alone have a consequence.
func alarmEvents(t *testing.T, begin time.Time, script string) (events []alarmEvent) {
	for line := range strings.SplitSeq(strings.TrimSuffix(script, "; "), "; ") {
		var second int
		var kind, id, under string
		_, err := fmt.Sscan(line, &second, &kind, &id)
		require.NoError(t, err)
		if !strings.Contains(id, "/") {
			id, under = "broker/"+id+"/broker_unreachable", `{"type": "under_replicated"}`
		}
		var e alarmEvent
		require.NoError(t, json.Unmarshal(fmt.Appendf(nil, `{"event": %q, "time": %q, "alarm": {"id": %q, "consequences": [%s]}}`,
			kind, begin.Add(time.Duration(second)*time.Second).Format(time.RFC3339), id, under), &e))
		events = append(events, e)
	}
	return events
}

func TestLongFaultsDemandAnAlarm(t *testing.T) {
	o := Options{Rows: []string{"long-kill", "long-stop"}, Alarms: true}.WithDefaults()
	require.Equal(t, alarmTopic, o.brokerConfig()["alarms.topic"])
	require.Contains(t, o.Replay(), "--alarms")
	for _, e := range Plan(o.Rows, 100, o.Brokers, o.Partitions, false, o.Seed) {
		require.True(t, (&Injected{Event: e}).alarming(), "%v", e)
	}
}
