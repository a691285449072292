package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestFullPartitionStillAnswersARepeatedBatch(t *testing.T) {
	s := New(4, 4)
	build := func(sequence protocol.Sequence) []byte {
		builder := batch.NewBuilder(batch.None)
		require.NoError(t, builder.Add(batch.Record{}))
		b, err := builder.Build(nil, 1, 0, sequence)
		require.NoError(t, err)
		return b
	}
	for sequence := range protocol.Sequence(2) {
		refuse := RefuseAppend(build(sequence))
		require.True(t, IsFull(s.Apply(refuse).Err(refuse)))
		h, err := batch.ParseHeader(build(sequence))
		require.NoError(t, err)
		_, appended := s.Append(&h, 0)
		require.True(t, appended, "a refusal must not use up the sequence")
		require.Equal(t, Result{A: uint64(sequence), B: 1}, s.Apply(refuse))
	}
	require.EqualValues(t, 2, s.Next)
}
