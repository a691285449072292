package state

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

func TestIdempotencyKeysLastForTheirWindow(t *testing.T) {
	s, window := New(1, 1), protocol.IdempotencyWindow.Milliseconds()
	send := func(now int64, h batch.Header) Result {
		s.BeginOps(&Command{version: VersionSafeguards, TimeMs: now})
		h.Count = 1
		r, _ := s.Append(&h, now)
		return r
	}
	key := func(i int) batch.Header {
		return batch.Header{Producer: protocol.IdempotentProducer("acme", strconv.Itoa(i)), ProducerEpoch: protocol.IdempotencyEpoch}
	}
	require.Zero(t, send(0, batch.Header{Producer: 7}))
	for i := 1; i <= keysPerProducer; i++ {
		require.Equal(t, Result{A: uint64(i)}, send(0, key(i)))
	}
	d := decoder{b: appendProducers(nil, &s.producers)}
	s.producers = newProducerTable(1, s.History)
	s.producers.tracksUse = true
	d.producers(&s)
	require.Nil(t, d.err)

	require.Equal(t, protocol.CodeLimitExceeded, send(window, key(0)).Code)
	require.Equal(t, Result{B: 1}, send(window, batch.Header{Producer: 7}), "keys displace no producer")
	require.Zero(t, send(window, batch.Header{Producer: 8}).Code)
	require.Equal(t, Result{A: 1, B: 1}, send(window, key(1)), "producers displace no key")
	require.Equal(t, Result{A: keysPerProducer + 2}, send(window+1, key(2)))
	require.Equal(t, Result{A: 1, B: 1}, send(window+1, key(1)), "a repeat restarts the window")
}

func TestTheFirstClaimOfAKeyHolds(t *testing.T) {
	s, id := New(1, 1), protocol.IdempotentProducer("acme", "order-7")
	s.BeginOps(&Command{version: VersionRelease05})
	first, second := protocol.DividedSequence(42, 2), protocol.DividedSequence(42, 3)
	require.Equal(t, Result{A: uint64(first)}, s.Apply(KeyClaim(id, first)))

	d := decoder{b: appendProducers(nil, &s.producers)}
	s.producers = newProducerTable(1, s.History)
	s.producers.tracksUse = true
	d.producers(&s)
	require.Nil(t, d.err)

	require.Equal(t, Result{A: uint64(first)}, s.Apply(KeyClaim(id, second)))
	for sequence, want := range map[protocol.Sequence]protocol.Code{second: protocol.CodeOutOfSequence, first: 0} {
		r, _ := s.Append(&batch.Header{Producer: id, ProducerEpoch: protocol.IdempotencyEpoch, BaseSequence: sequence, Count: 1}, 0)
		require.Equal(t, want, r.Code)
	}
	partitions, ok := protocol.DivisionOf(42, protocol.Sequence(s.Apply(KeyClaim(id, second)).A))
	require.True(t, ok)
	require.Equal(t, 2, partitions)
	require.Equal(t, protocol.CodeInvalidRequest, s.Apply(KeyClaim(7, first)).Code, "only a key can be claimed")
}

func TestIdempotencyKeysMoveToDisk(t *testing.T) {
	const keys = 10 * keysInMemory
	s, rows, window := New(1, 1), &keyindex.Memory{}, protocol.IdempotencyWindow.Milliseconds()
	send := func(now int64, key int, digest uint64) Result {
		s.History.UseStore(rows)
		s.BeginOps(&Command{version: VersionRelease05, TimeMs: now})
		r, _ := s.Append(&batch.Header{
			Producer: protocol.IdempotentProducer("acme", strconv.Itoa(key)), ProducerEpoch: protocol.IdempotencyEpoch,
			BaseSequence: protocol.FirstIdempotentSequence(digest), Count: 1,
		}, now)
		return r
	}
	const same, other = 1 << 40, 1 << 50
	for i := range keys {
		require.Equal(t, Result{A: uint64(i)}, send(0, i, same))
	}
	require.LessOrEqual(t, s.producers.keyCount, keysInMemory)

	saved := s.AppendCheckpoint(nil, CheckpointMagic, protocol.TopicPartition{}, 1)
	s = New(1, 1)
	_, err := s.DecodeCheckpoint(saved, CheckpointMagic, protocol.TopicPartition{})
	require.NoError(t, err)
	require.Equal(t, protocol.CodeOutOfSequence, send(window, 0, other).Code, "other records are refused")
	for i := range keys / 2 {
		require.Equal(t, Result{A: uint64(i), B: 1}, send(window, i, same))
	}
	require.Equal(t, Result{A: keys}, send(window+1, keys/2, same), "its window has ended")
	for s.Apply(TrimHistory(HistoryLimits{})).A == 1 {
	}
	require.Equal(t, Result{A: 7, B: 1}, send(2*window, 7, same), "a repeat restarts the window")

	s.BeginOps(&Command{version: VersionRelease05, TimeMs: 4 * window})
	for s.HistoryExceeds(HistoryLimits{}, 4*window) {
		s.Apply(TrimHistory(HistoryLimits{}))
	}
	require.NoError(t, rows.Scan(nil, []byte{0xff}, func(key, _ []byte) bool {
		t.Errorf("the row %q is left", key)
		return false
	}))
}
