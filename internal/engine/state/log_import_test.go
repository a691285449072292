package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// importAt returns the step that covers [from, next). Each record's timestamp is its offset plus 1.
func importAt(t *testing.T, from, next protocol.Offset, offsets ...protocol.Offset) Op {
	var records []batch.Record
	for _, o := range offsets {
		records = append(records, batch.Record{Key: []byte{byte(o)}, Value: []byte("v"), Timestamp: int64(o) + 1})
	}
	batches, err := batch.AppendImported(nil, from, next, offsets, records, false)
	require.NoError(t, err)
	return ImportLog(&wire.ImportLog{Action: wire.ImportAppend, From: from, SourceEpoch: 7, Batches: batches})
}

func TestImportKeepsOffsetsAndAgesInConstantState(t *testing.T) {
	p := newCompactedLog(t)
	checkpoint := func() []byte { return p.s.AppendCheckpoint(nil, CheckpointMagic, protocol.TopicPartition{}, 0) }
	require.Zero(t, p.apply(importAt(t, 0, 5, 3)), "an import must begin first")
	p.apply(ImportLog(&wire.ImportLog{Action: wire.ImportBegin}))
	for range 2 {
		require.EqualValues(t, 10, p.apply(importAt(t, 0, 10, 3, 6)).ImportPosition().Next)
	}
	require.Len(t, p.records, 2)
	require.EqualValues(t, 6, p.records[1].offset)
	require.EqualValues(t, 7, p.s.LastAppend)
	require.EqualValues(t, 10, p.s.SkipAborted(7), "the hole at the end is no lag")

	size := len(checkpoint())
	for range 100 {
		p.apply(importAt(t, p.s.Next, p.s.Next+1e10, p.s.Next+1, p.s.Next+5e9))
	}
	saved := checkpoint()
	require.Len(t, saved, size)
	p.s = New(100, 10)
	_, err := p.s.DecodeCheckpoint(saved, CheckpointMagic, protocol.TopicPartition{})
	require.NoError(t, err)
	require.Equal(t, &wire.ImportPosition{Phase: wire.ImportRunning, Next: 1e12 + 10, SourceEpoch: 7}, p.apply(ImportLog(&wire.ImportLog{})).ImportPosition())
}

func TestImportExcludesOtherWriters(t *testing.T) {
	for _, compacted := range []bool{false, true} {
		p, record := newCompactedLog(t), batch.Record{Key: []byte("k")}
		if compacted {
			p.apply(KeysConfigure(logConfig))
		}
		p.apply(ImportLog(&wire.ImportLog{Action: wire.ImportBegin}))
		p.apply(importAt(t, 0, 5, 3))
		require.Equal(t, refusal(protocol.CodeLimitExceeded, importRunning), p.write(20, record))
		require.Equal(t, refusal(protocol.CodeLimitExceeded, importRunning), p.apply(TransactionBegin(p.transaction(1))))
		require.Equal(t, refusal(protocol.CodeLimitExceeded, importRunning), p.apply(DeleteBelow(4)))
		p.apply(TransactionEndMarked(p.transaction(1), false))
		require.EqualValues(t, importOtherSource, p.apply(ImportLog(&wire.ImportLog{Source: 1})).B)
		require.EqualValues(t, importMalformed, p.apply(ImportLog(&wire.ImportLog{Action: wire.ImportAppend, From: 5, Batches: p.batches[0]})).B)

		p.apply(ImportLog(&wire.ImportLog{Action: wire.ImportFinish, From: 4}))
		require.True(t, p.s.Importing())
		p.apply(ImportLog(&wire.ImportLog{Action: wire.ImportFinish, From: 5}))
		p.apply(ImportLog(&wire.ImportLog{Action: wire.ImportBegin}))
		p.apply(importAt(t, 5, 6, 5))
		require.Equal(t, Result{A: 5}, p.write(20, record))
	}
}

func TestImportNeedsTheOffsetsFromZero(t *testing.T) {
	written, recovered, begin := newCompactedLog(t), newCompactedLog(t), ImportLog(&wire.ImportLog{Action: wire.ImportBegin})
	written.write(20, batch.Record{})
	require.ErrorContains(t, written.apply(begin).Err(begin), "has been written to")

	c, err := Parse(FoundingCommand(Timeline{Forced: true, Generation: 1}))
	require.NoError(t, err)
	_, err = recovered.s.ApplyTimeline(nil, &c)
	require.NoError(t, err)
	require.ErrorContains(t, recovered.apply(begin).Err(begin), "import into a new cluster")
}
