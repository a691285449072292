package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

func TestOnlyAReservedTimelineReliesOnTheReservation(t *testing.T) {
	s := New(1, 1)
	s.BeginOps(&Command{version: VersionRelease05})
	s.Epoch, s.Next = 1, 10
	reserved := Timeline{Forced: true, Reserved: true, Generation: 1}
	require.EqualValues(t, OffsetStep, gapAfter(t, s, TimelineCommand(reserved)).To, "nothing was promised")

	require.Zero(t, s.Apply(Reserve(Reservation{Limit: 500, Usable: 100})))
	read := New(1, 1)
	_, err := read.DecodeCheckpoint(s.AppendCheckpoint(nil, CheckpointMagic, protocol.TopicPartition{}, 0), CheckpointMagic, protocol.TopicPartition{})
	require.NoError(t, err)
	gap := gapAfter(t, read, TimelineCommand(reserved))
	_, lost := protocol.Gaps{gap}.Lost(500)
	require.True(t, lost, "a reader of the last reserved offset is told")
	require.EqualValues(t, 501, gap.To)

	require.EqualValues(t, OffsetStep, gapAfter(t, s, TimelineCommand(Timeline{Forced: true, Generation: 1})).To)
	reserved.OffsetBase = OffsetStep
	require.EqualValues(t, 2*OffsetStep, gapAfter(t, s, TimelineCommand(reserved)).To, "a copy does not stop the original")
}
