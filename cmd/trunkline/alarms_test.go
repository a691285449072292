package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
	"github.com/trunkline/trunkline/internal/ops/alarm"
)

func TestAlarms(t *testing.T) {
	b := clienttest.New(t)
	t.Setenv("TRUNKLINE_CONTEXT", b.ContextFile(t))
	run := func(args string) (string, error) {
		out, _, err := command(t, "", strings.Fields("alarms "+args)...)
		return out, err
	}
	_, err := run("list")
	require.ErrorContains(t, err, "alarms are off: set alarms.topic")

	c := b.Connect(t)
	_, err = c.Admin().CreateTopic(t.Context(), "alarms", client.TopicSpec{})
	require.NoError(t, err)
	out, err := run("list")
	require.NoError(t, err)
	require.Equal(t, "No alarms.\n", out)

	_, err = c.Publish(t.Context(), "alarms", client.Record{Value: []byte("of an application")})
	require.NoError(t, err)
	_, err = run("list")
	require.ErrorContains(t, err, "contains other records", "no broker watches, so that no alarms means nothing")

	const id = "broker/3/disk_space"
	raised := alarm.Event{Kind: alarm.Raised, Time: time.Now(), Alarm: alarm.Alarm{
		ID: id, Condition: alarm.Condition{Resource: "broker/3", Type: "disk_space", Severity: alarm.Critical, Text: "It is full.", ToDo: "Add disk."},
		Consequences: []alarm.Condition{{Severity: alarm.Major, Text: "It is slow."}}, Raised: time.Now(),
	}}
	text, err := json.Marshal(raised)
	require.NoError(t, err)
	_, err = c.Publish(t.Context(), "alarms", client.Record{Value: text})
	require.NoError(t, err)
	_, err = c.Publish(t.Context(), "alarms", client.Record{Value: []byte("not an event")})
	require.NoError(t, err)

	_, err = run("ack " + id + " --comment seen")
	require.NoError(t, err)
	_, err = run("shelve " + id + " --for 2d")
	require.NoError(t, err)
	out, err = run("list")
	require.NoError(t, err)
	for _, want := range []string{"CRITICAL " + id, "It is full.\n  Add disk.\n  - It is slow.\n", "acknowledged by ", ": seen\n", "shelved until "} {
		require.Contains(t, out, want)
	}
	out, err = run("list --json")
	require.NoError(t, err)
	var all struct{ Alarms []alarm.Alarm }
	require.NoError(t, json.Unmarshal([]byte(out), &all))
	require.WithinDuration(t, time.Now().Add(48*time.Hour), all.Alarms[0].Shelved.Until, time.Minute)
	_, err = run("unshelve " + id)
	require.NoError(t, err)
	out, err = run("history --limit 3")
	require.NoError(t, err)
	require.Regexp(t, `(?s)unshelved.*shelved.*acknowledged`, out)
	require.NotContains(t, out, "raised")

	for args, want := range map[string]string{
		"unshelve " + id: "is not shelved", "ack broker/3/disk": "trunkline alarms list", "shelve " + id + " --for 0s": "at most a year", "history --limit 0": "between 1 and 300",
	} {
		_, err = run(args)
		require.ErrorContains(t, err, want, args)
	}
}
