package attr

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/batch"
)

func TestADeadLetterGetsItsAttributesBackOnlyAtItsOrigin(t *testing.T) {
	a, none := Attributes{ExpiresAt: 1_700_000_060_000, Priority: 2, ReceiptTo: "receipts"}, Parse(nil)
	dead := slices.Concat([]batch.HeaderField{{Key: OriginTopic, Value: []byte("jobs")}}, Saved(a.Set(nil)))
	require.Equal(t, none, Parse(dead))
	require.Equal(t, Onward(a.Set(nil)), ForwardedTo("jobs", dead))
	require.Equal(t, Onward(nil), ForwardedTo("other", dead))
	twice := slices.Concat(dead, []batch.HeaderField{{Key: OriginTopic, Value: []byte("dead")}})
	require.Equal(t, slices.Concat(dead, Onward(nil)), ForwardedTo("dead", twice), "it is a dead letter again")
}
