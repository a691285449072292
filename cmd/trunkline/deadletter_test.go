package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
	"github.com/trunkline/trunkline/protocol/attr"
)

// TestDeadLettersAreOnlyLookedForWhereTheyAre: a subscription stays where somebody has gone through them.
func TestDeadLettersAreOnlyLookedForWhereTheyAre(t *testing.T) {
	b := clienttest.New(t)
	t.Setenv("TRUNKLINE_CONTEXT", b.ContextFile(t))
	c := b.Connect(t)
	for topic, r := range map[string]client.Record{
		"calls": {Value: []byte("ring")},
		"dead": {Value: []byte("ring"), Headers: []client.Header{
			{Key: attr.OriginTopic, Value: []byte("calls\nfake\trow")}, {Key: attr.Reason, Value: []byte("\x1b[2Jno number")},
		}},
	} {
		_, err := c.Admin().CreateTopic(t.Context(), topic, client.TopicSpec{Partitions: 2, Replicas: 1})
		require.NoError(t, err)
		_, err = c.Publish(t.Context(), topic, r)
		require.NoError(t, err)
	}
	_, _, err := command(t, "", "dead-letter", "list", "calls")
	require.ErrorContains(t, err, "the records of calls are not dead letters")
	all, err := c.Admin().Lag(t.Context(), "calls")
	require.NoError(t, err)
	require.Empty(t, all)
	out, _, err := command(t, "", "dead-letter", "list", "dead", "--since", "7d")
	require.NoError(t, err)
	require.Equal(t, "TOPIC             SUBSCRIPTION  OUTCOME  MESSAGES  REASON\n"+
		`calls\nfake\trow  -             -        1         \x1b[2Jno number`+"\n", out)
}

// TestDeadLettersAreChosenByOutcome, since those that are exhausted have no reason; flags that match none say so.
func TestDeadLettersAreChosenByOutcome(t *testing.T) {
	b := clienttest.New(t)
	t.Setenv("TRUNKLINE_CONTEXT", b.ContextFile(t))
	mustRun(t, "topic create calls")
	mustRun(t, "topic create dead")
	c := b.Connect(t)
	for _, outcome := range []string{"rejected", "exhausted", "exhausted"} {
		_, err := c.Publish(t.Context(), "dead", client.Record{Headers: []client.Header{
			{Key: attr.OriginTopic, Value: []byte("calls")}, {Key: attr.Outcome, Value: []byte(outcome)},
		}})
		require.NoError(t, err)
	}
	out, notes := mustRun(t, "dead-letter resend dead --reason exhausted")
	require.Equal(t, "0 messages sent back\n", out)
	require.Contains(t, notes, "the flags match none of 3 dead letters")
	out, notes = mustRun(t, "dead-letter resend dead --outcome exhausted")
	require.Equal(t, "2 messages sent back\n", out)
	require.Empty(t, notes)
	_, _, err := command(t, "", arguments("dead-letter list dead --outcome failed")...)
	require.ErrorContains(t, err, "neither rejected nor exhausted")
}

// TestAnUnverifiedOriginIsListedAndResentOnlyOnTrust uses the headers that brokers leave of a stream processor's
// dead letter. The record had died before, in another topic.
func TestAnUnverifiedOriginIsListedAndResentOnlyOnTrust(t *testing.T) {
	c := brokerWithCalls(t)
	mustRun(t, "topic create dead")
	own := client.Header{Key: attr.OriginTopic, Value: []byte("earlier")}
	_, err := c.Publish(t.Context(), "dead", client.Record{Value: []byte("ring"), Headers: []client.Header{
		own, {Key: attr.RefusedOriginTopic, Value: []byte("calls")}, {Key: attr.Outcome, Value: []byte("rejected")},
		{Key: attr.OriginPriority, Value: []byte("3")},
	}})
	require.NoError(t, err)
	require.Contains(t, outputOf(t, "", "dead-letter list dead"), "calls (unverified)")
	for _, line := range []string{"dead-letter resend dead", "dead-letter resend dead --trust-origin other"} {
		out, _, err := command(t, "", arguments(line)...)
		require.ErrorContains(t, err, "add --trust-origin calls")
		require.Equal(t, "0 messages sent back\n", out)
	}
	require.Equal(t, "1 message sent back\n", outputOf(t, "", "dead-letter resend dead --trust-origin calls"))
	r, err := c.Reader(t.Context(), "calls")
	require.NoError(t, err)
	m, err := r.Receive(t.Context())
	require.NoError(t, err)
	require.Equal(t, client.AtPriority(3), m.Priority)
	require.Equal(t, []client.Header{own, {Key: attr.FirstID, Value: []byte(m.FirstID().String())}, {Key: attr.Forwarded, Value: []byte("1")}}, m.Headers)
}

func TestThereAreNoDeadLettersBeforeTheFirstFailure(t *testing.T) {
	brokerWithCalls(t)
	mustRun(t, "subscription create calls billing --shared")
	out, _ := mustRun(t, "dead-letter list calls.dead --json")
	require.JSONEq(t, "[]", out)
	out, _ = mustRun(t, "dead-letter resend calls.dead")
	require.Equal(t, "0 messages sent back\n", out)
	_, _, err := command(t, "", arguments("dead-letter list mistyped.dead")...)
	require.ErrorIs(t, err, client.ErrTopicNotFound)

	mustRun(t, "topic create failed")
	mustRun(t, "subscription policy calls billing --dead-letter-topic failed")
	_, _, err = command(t, "", arguments("dead-letter list calls.dead")...)
	require.ErrorIs(t, err, client.ErrTopicNotFound)
}
