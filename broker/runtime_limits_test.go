package broker

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRaisedProcs(t *testing.T) {
	require.Equal(t, 8, raisedProcs(2, 2), "fsyncs leave some to the rest")
	require.Equal(t, 16, raisedProcs(16, 16))
	require.Equal(t, 2, raisedProcs(2, 8), "eight threads use up the time of a limited group at once, and the broker pauses")
}
