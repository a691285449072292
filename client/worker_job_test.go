package client

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/attr"
)

// TestEndingOf: a dead letter that died again tells of its last death alone.
func TestEndingOf(t *testing.T) {
	var m Message
	_, ok := ParseJobOutcome(&m)
	require.False(t, ok)
	for _, h := range [][2]string{
		{"mine", "1"}, {attr.OriginTopic, "texts"}, {attr.OriginPartition, "3"}, {attr.OriginOffset, "7"}, {attr.Outcome, "rejected"}, {attr.Reason, "no"},
		{attr.OriginTopic, "texts.dead"}, {attr.OriginPartition, "1"}, {attr.OriginOffset, "9"}, {attr.Subscription, "again"}, {attr.Outcome, "exhausted"},
		{attr.Attempts, "5"},
	} {
		m.Headers = append(m.Headers, Header{Key: h[0], Value: []byte(h[1])})
	}
	e, ok := ParseJobOutcome(&m)
	require.True(t, ok)
	require.Equal(t, JobOutcome{Topic: "texts.dead", Partition: 1, Offset: 9, Subscription: "again", Outcome: "exhausted", Attempts: 5}, e)
}
