package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func (p *compactedLog) restore(action wire.ImportAction, start protocol.Offset) Result {
	return p.apply(ImportLog(&wire.ImportLog{Action: action, From: p.s.Next, Start: start}))
}

func (p *compactedLog) restoreRecord(o protocol.Offset, r batch.Record) Result {
	batches, err := batch.AppendRestored(nil, p.s.Next, o+1, []protocol.Offset{o}, []batch.Record{r}, false)
	require.NoError(p, err)
	return p.apply(ImportLog(&wire.ImportLog{Action: wire.RestoreAppend, From: p.s.Next, Batches: batches}))
}

func TestARestoreHoldsThePartitionAcrossCheckpoints(t *testing.T) {
	expiring := batch.Record{Key: []byte("k"), Value: []byte("v"), Headers: (&attr.KeyOptions{TTLMillis: 1}).Set(nil)}
	for name, config := range map[string]*keyindex.Config{"log": nil, "bucket": {}, "log compaction": &logConfig} {
		t.Run(name, func(t *testing.T) {
			p := newCompactedLog(t)
			if config != nil {
				p.apply(KeysConfigure(*config))
			}
			p.restore(wire.RestoreBegin, 0)
			require.Zero(t, p.restoreRecord(7, expiring).Code)
			require.Zero(t, p.restore(wire.RestoreSkip, 5e9).Code)
			require.Equal(t, wire.RestoreRunning, p.restore(wire.RestoreResume, 0).ImportPosition().Phase, "it is not complete")
			p.restore(wire.RestoreEnd, 0)

			saved := p.s.AppendCheckpoint(nil, CheckpointMagic, protocol.TopicPartition{}, 0)
			p.s = New(100, 10)
			_, err := p.s.DecodeCheckpoint(saved, CheckpointMagic, protocol.TopicPartition{})
			require.NoError(t, err)
			p.s.BeginOps(&Command{version: VersionRelease05})
			p.now += 1000
			p.apply(KeysExpire())
			require.Equal(t, refusal(protocol.CodeLimitExceeded, restoreHeld), p.write(20, expiring))
			require.Len(t, p.records, 1)
			require.EqualValues(t, 7, p.records[0].offset)
			require.EqualValues(t, 8, p.s.Gaps().Count(0, p.s.Next))

			require.Equal(t, wire.ImportFinished, p.restore(wire.RestoreResume, 0).ImportPosition().Phase)
			require.Equal(t, Result{A: 5e9}, p.write(20, batch.Record{Key: []byte("new"), Value: []byte("v")}))
			if name == "bucket" {
				require.EqualValues(t, 1, p.apply(KeysExpire()).A)
			}
		})
	}
}

func TestARestoreRefusesWhatItCannotStore(t *testing.T) {
	p := newCompactedLog(t)
	p.apply(KeysConfigure(keyindex.Config{MaxBytes: 200}))
	p.restore(wire.RestoreBegin, 0)
	leased := batch.Record{Key: []byte("k"), Value: []byte("v"), Headers: (&attr.KeyOptions{Lease: 1}).Set(nil)}
	require.EqualValues(t, importMalformed, p.restoreRecord(0, leased).B)
	require.EqualValues(t, importMalformed, p.restoreRecord(0, batch.Record{Value: []byte("no key")}).B)
	require.EqualValues(t, keysFull, p.restoreRecord(0, batch.Record{Key: []byte("k"), Value: make([]byte, 300)}).B)
	require.EqualValues(t, importMalformed, p.restore(wire.RestoreSkip, maxImportedOffset+1).B)
	require.EqualValues(t, restoreNotEmpty, p.apply(ImportLog(&wire.ImportLog{Action: wire.RestoreBegin, Source: 1})).B)
	require.Zero(t, p.s.Next)

	c, err := Parse(TimelineCommand(Timeline{Forced: true, Generation: 1}))
	require.NoError(t, err)
	_, err = p.s.ApplyTimeline(&p.store, &c)
	require.NoError(t, err)
	require.EqualValues(t, restoreInterrupted, p.restore(wire.RestoreEnd, 0).B)
}
