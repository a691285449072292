package state

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/testsize"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

var logConfig = keyindex.Config{Mode: keyindex.Log, SegmentBytes: 400, SegmentMillis: 50, LagMillis: 20, TombstoneMillis: 60}

// logRecord is what a test knows about one record of a compactedLog.
type logRecord struct {
	offset             protocol.Offset
	key                string
	value              []byte
	appended, cleaned  int64 // cleaned is 0 until the record is below Cleaned
	producer           protocol.ProducerID
	committed, aborted bool
}

// compactedLog is a partition with a clock, a log and the work that its leader does.
type compactedLog struct {
	*testing.T
	s       State
	store   keyindex.Memory
	batches [][]byte
	records []*logRecord
	now     int64
	numbers map[protocol.ProducerID]uint64 // of each producer's current transaction
}

func newCompactedLog(t *testing.T) *compactedLog {
	p := &compactedLog{T: t, s: New(100, 10), now: 1000, numbers: map[protocol.ProducerID]uint64{}}
	p.s.BeginOps(&Command{version: VersionSafeguards})
	return p
}

func (p *compactedLog) apply(o Op) (r Result) {
	var batches []byte
	var err error
	switch {
	case o.ChangesKeys():
		r, batches, err = p.s.ApplyKeys(&p.store, o, p.now)
	case o.ImportsLog():
		r, batches, err = p.s.ApplyImport(&p.store, o, p.now)
	case o.IsTransaction():
		r, batches, err = p.s.ApplyTransaction(&p.store, o, p.now)
	default:
		r = p.s.Apply(o)
	}
	require.NoError(p, err)
	for b, rest, err := batch.Split(batches); err == nil; b, rest, err = batch.Split(rest) {
		p.keep(b)
	}
	return r
}

// keep adds a stamped batch to the log.
func (p *compactedLog) keep(b []byte) {
	it, err := batch.Records(b, batch.ReadOptions{})
	require.NoError(p, err)
	p.batches = append(p.batches, b)
	h := it.Header()
	for r, ok := it.Next(); ok && !h.Control; r, ok = it.Next() {
		p.records = append(p.records, &logRecord{
			offset: it.Offset(), key: string(r.Key), value: r.Value, appended: h.AppendTime, producer: h.Producer, committed: !h.Transactional,
		})
	}
}

// write appends a producer's next batch. Producers below 10 are transactional Kafka producers.
func (p *compactedLog) write(producer protocol.ProducerID, records ...batch.Record) Result {
	builder := batch.NewBuilder(batch.None)
	for _, r := range records {
		require.NoError(p, builder.Add(r))
	}
	_, sequence, _ := p.s.Producer(producer)
	b, err := builder.Build(nil, producer, 0, sequence)
	require.NoError(p, err)
	if producer < 10 {
		require.Zero(p, p.apply(TransactionBegin(p.transaction(producer))).Code)
		b = p.transactional(b)
		batch.SetProducer(b, producer, 0, sequence)
	}
	h, err := batch.Check(b, protocol.MaxBatchBytesLimit)
	require.NoError(p, err)
	var r Result
	var ok bool
	if p.s.Keys.Compacted {
		r, ok, _, err = p.s.AppendKeys(&p.store, b, &h, p.now)
		require.NoError(p, err)
	} else {
		r, ok = p.s.Append(&h, p.now)
	}
	if ok {
		batch.Stamp(b, h.BaseOffset, h.Epoch, h.AppendTime)
		p.keep(b)
	}
	return r
}

// transactional converts a native batch to a transactional one of Kafka.
func (p *compactedLog) transactional(native []byte) []byte {
	k, err := batch.AppendKafka(nil, native)
	require.NoError(p, err)
	k[22] |= 1 << 4
	copy(k[43:57], []byte{7: 1, 13: 0}) // producer 1, whose epoch and sequence are 0
	binary.BigEndian.PutUint32(k[17:], crc32.Checksum(k[21:], castagnoli))
	b, err := batch.FromKafka(nil, k, batch.KafkaOptions{})
	require.NoError(p, err)
	return b
}

func (p *compactedLog) transaction(producer protocol.ProducerID) Transaction {
	return Transaction{Producer: producer, Number: p.numbers[producer] + 1, Deadline: p.now + 1000}
}

func (p *compactedLog) end(producer protocol.ProducerID, commit bool) {
	end, before := TransactionEndMarked(p.transaction(producer), commit), len(p.batches)
	p.apply(end)
	if !p.s.Keys.IsBucket() {
		require.Greater(p, len(p.batches), before)
		require.Equal(p, commit, batch.Commits(p.batches[len(p.batches)-1]))
	}
	next := p.s.Next
	p.apply(end)
	require.Equal(p, next, p.s.Next, "a repeat has no marker")
	p.numbers[producer]++
	for _, r := range p.records {
		if r.producer == producer && !r.committed && !r.aborted {
			r.committed, r.aborted = commit, !commit
		}
	}
}

func (p *compactedLog) view() *keyindex.View {
	v, err := keyindex.NewView(&p.store)
	require.NoError(p, err)
	return v
}

// logFrom returns up to n batches of the log, from the one that holds an offset on.
func (p *compactedLog) logFrom(from protocol.Offset, n int) []byte {
	i := slices.IndexFunc(p.batches, func(b []byte) bool { h, _ := batch.ParseHeader(b); return h.Next() > from })
	if i < 0 {
		return nil
	}
	return bytes.Join(p.batches[i:min(i+n, len(p.batches))], nil)
}

// sweep does what the leader's sweeper does, until nothing is due.
func (p *compactedLog) sweep() {
	for range 1000 {
		if !p.s.Keys.Compacted {
			return
		}
		v := p.view()
		needed, err := v.NeedsBackfill()
		require.NoError(p, err)
		due, err := v.NextLogSweep(p.s.First())
		require.NoError(p, err)
		switch {
		case needed && v.Next >= p.s.First():
			batches, err := p.s.FilterCommitted(p.logFrom(v.Next, 3), 0, v.Next)
			require.NoError(p, err)
			p.apply(KeysBackfill(batches))
		case due <= p.now:
			p.apply(KeysExpire())
		default:
			return
		}
	}
	require.Fail(p, "the sweeper does not come to rest")
}

// restart replaces the state by its checkpoint, and checks the index against it.
func (p *compactedLog) restart() {
	saved := p.s.AppendCheckpoint(nil, CheckpointMagic, protocol.TopicPartition{}, 1)
	restored := New(100, 10)
	_, err := restored.DecodeCheckpoint(saved, CheckpointMagic, protocol.TopicPartition{})
	require.NoError(p, err)
	require.Equal(p, saved, restored.AppendCheckpoint(nil, CheckpointMagic, protocol.TopicPartition{}, 1))
	p.s = restored
	p.s.BeginOps(&Command{version: VersionSafeguards})
	require.Equal(p, p.s.Keys, p.view().Summary)
	require.NoError(p, p.view().Verify(func(int) error { return nil }))
}

// latest returns the last committed record of each key in a range of offsets.
func (p *compactedLog) latest(from, until protocol.Offset) map[string]*logRecord {
	latest := map[string]*logRecord{}
	for _, r := range p.records {
		if r.committed && r.key != "" && from <= r.offset && r.offset < until {
			latest[r.key] = r
		}
	}
	return latest
}

// cleanedOffsets returns the offsets of the records that readers get from the index.
func (p *compactedLog) cleanedOffsets() (offsets []protocol.Offset) {
	require.NoError(p, p.view().Records(0, p.s.Start, func(r *keyindex.Record) bool {
		offsets = append(offsets, r.Offset)
		return true
	}))
	return offsets
}

// checkCleaned compares the cleaned part with what Kafka's cleaner leaves.
func (p *compactedLog) checkCleaned() {
	first, start, got := p.s.First(), p.s.Start, p.cleanedOffsets()
	for _, r := range p.records {
		if first <= r.offset && r.offset < start && r.cleaned == 0 {
			require.GreaterOrEqual(p, p.now, r.appended+int64(logConfig.LagMillis), "offset %d is cleaned too early", r.offset)
			r.cleaned = p.now
		}
	}
	require.True(p, start < p.s.Next || start == first, "the active segment is cleaned")
	var want []protocol.Offset
	for _, r := range p.latest(first, start) {
		mayBeGone := r.value == nil && p.now >= r.cleaned+int64(logConfig.TombstoneMillis)
		mustBeGone := mayBeGone && p.s.compacts() && p.latest(first, p.s.Keys.Next)[r.key] == r
		if !mayBeGone || !mustBeGone && slices.Contains(got, r.offset) {
			want = append(want, r.offset)
		}
	}
	require.ElementsMatch(p, want, got)
}

// checkKeys compares reads by key with the last committed records, which may lie behind an open transaction.
func (p *compactedLog) checkKeys() {
	v, err := p.view().Committed()
	require.NoError(p, err)
	if v.Next < v.CommittedEnd || !p.s.compacts() { // compaction was turned on behind an open transaction
		return
	}
	want, got := map[string]string{}, map[string]string{}
	for key, r := range p.latest(p.s.First(), p.s.Next) {
		if r.value != nil {
			want[key] = string(r.value)
		}
	}
	require.NoError(p, v.Entries(nil, nil, func(key []byte, e keyindex.Entry) bool {
		if !e.Deleted {
			value, err := v.Value(&e)
			require.NoError(p, err)
			got[string(key)] = string(value)
		}
		return true
	}))
	require.Equal(p, want, got)
}

// checkLog reads the log as a native client does, and as a Kafka client does.
func (p *compactedLog) checkLog() {
	var want []protocol.Offset
	for _, r := range p.records {
		if r.committed && p.s.Start <= r.offset && r.offset < p.s.Stable() {
			want = append(want, r.offset)
		}
	}
	native, err := p.s.FilterCommitted(p.logFrom(p.s.Start, len(p.batches)), 0, p.s.Start)
	require.NoError(p, err)
	require.Equal(p, want, p.offsetsIn(native, nil))
	kafka, aborted, err := p.s.FilterStable(p.logFrom(p.s.Start, len(p.batches)), 0, p.s.Start)
	require.NoError(p, err)
	require.Equal(p, want, p.offsetsIn(kafka, aborted))
	if len(want) > 0 {
		require.LessOrEqual(p, p.s.SkipAborted(p.s.Start), want[0])
	}
}

func (p *compactedLog) offsetsIn(batches []byte, aborted []protocol.Offset) (offsets []protocol.Offset) {
	for b, rest, err := batch.Split(batches); err == nil; b, rest, err = batch.Split(rest) {
		it, err := batch.Records(b, batch.ReadOptions{})
		require.NoError(p, err)
		h := it.Header()
		for _, ok := it.Next(); ok && !h.Control && !slices.Contains(aborted, h.BaseOffset); _, ok = it.Next() {
			if it.Offset() >= p.s.Start {
				offsets = append(offsets, it.Offset())
			}
		}
	}
	return offsets
}

func (p *compactedLog) randomStep(random *rand.Rand) {
	switch n := random.IntN(100); {
	case n < 55:
		records := make([]batch.Record, 1+random.IntN(3))
		for i := range records {
			if records[i].Key = fmt.Append(nil, random.IntN(12)); !p.s.compacts() && random.IntN(5) == 0 {
				records[i].Key = nil
			}
			if random.IntN(4) > 0 {
				records[i].Value = bytes.Repeat(fmt.Append(nil, p.s.Next), 1+random.IntN(2)*80)
			}
		}
		require.Zero(p, p.write([]protocol.ProducerID{1, 2, 10, 10}[random.IntN(4)], records...).Code)
	case n < 75:
		p.end(protocol.ProducerID(1+random.IntN(2)), random.IntN(3) > 0)
	case n < 93:
		p.now += random.Int64N(40)
	case n < 95:
		p.apply(DeleteBelow(p.s.First() + protocol.Offset(random.Uint64N(uint64(p.s.Next-p.s.First())+1))))
	default:
		c := logConfig
		if p.s.Keys.Compacted && random.IntN(3) == 0 {
			c.Mode = keyindex.Paused
		}
		require.Zero(p, p.apply(KeysConfigure(c)).Code)
	}
}

// TestLogCompactionLeavesWhatKafkaLeaves mixes writes, transactions, retention and changes of the policy.
func TestLogCompactionLeavesWhatKafkaLeaves(t *testing.T) {
	cleaned := 0
	for seed := range testsize.Seeds(10, 3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random, p := rand.New(rand.NewPCG(seed, 0)), newCompactedLog(t)
			for range 300 {
				p.randomStep(random)
				p.checkLog()
				if p.restart(); random.IntN(3) == 0 {
					p.sweep()
					p.checkCleaned()
					p.checkKeys()
					cleaned += len(p.cleanedOffsets())
				}
			}
			p.end(1, true)
			p.end(2, false)
			p.apply(KeysConfigure(logConfig))
			p.now += 100
			p.write(10, batch.Record{Key: []byte("last")})
			p.sweep()
			require.Equal(t, p.s.Next-1, p.s.Start, "all but the active segment is cleaned")
			p.apply(DeleteBelow(p.s.Next))
			p.write(10, batch.Record{Key: []byte("last")})
			p.sweep()
			require.EqualValues(t, 1, p.s.Keys.Keys+p.s.Keys.Tombstones)
		})
	}
	require.Positive(t, cleaned)
}

func put(key, value string, o attr.KeyOptions) batch.Record {
	return batch.Record{Key: []byte(key), Value: []byte(value), Headers: o.Set(nil)}
}

// TestABucketBecomesALog migrates a partition that has expiring keys and an open transaction.
func TestABucketBecomesALog(t *testing.T) {
	p := newCompactedLog(t)
	p.apply(KeysConfigure(keyindex.Config{TTLMillis: 100}))
	p.write(10, put("a", "old", attr.KeyOptions{}), put("b", "old", attr.KeyOptions{}))
	p.apply(SetStart(1))
	p.write(1, put("c", "intent", attr.KeyOptions{}))
	require.Equal(t, protocol.CodeUnavailable, p.apply(DeleteBelow(2)).Code)
	require.Zero(t, p.apply(KeysConfigure(logConfig)).Code)
	require.Equal(t, protocol.CodeUnavailable, p.apply(SetStart(2)).Code, "the bucket's compaction must not delete its keys")
	p.write(1, put("d", "intent", attr.KeyOptions{}))
	p.write(10, put("a", "new", attr.KeyOptions{}), put("e", "brief", attr.KeyOptions{TTLMillis: 500}))
	p.end(1, true)
	p.restart()
	p.now += 200
	p.sweep()
	p.restart()
	require.EqualValues(t, 7, p.s.Next, "the old retention has written no tombstone")
	require.Equal(t, []protocol.Offset{0, 1}, p.cleanedOffsets(), "the active segment removes nothing")
	r, err := p.view().Record(1)
	require.NoError(t, err)
	require.Empty(t, r.Headers)
	p.checkKeys()

	p.now += 500
	p.sweep()
	e, err := p.view().Entry([]byte("e"))
	require.NoError(t, err)
	require.True(t, e.Deleted, "a record's own time to live still applies")
	require.Equal(t, protocol.CodeInvalidRequest, p.apply(KeysConfigure(keyindex.Config{})).Code)
}

// TestConditionsWaitForKafkaTransactions checks that nothing is decided by an index that lacks records of the log.
func TestConditionsWaitForKafkaTransactions(t *testing.T) {
	p := newCompactedLog(t)
	p.apply(KeysConfigure(logConfig))
	p.apply(LeaseGrant(keyindex.Lease{ID: 7, TTLMillis: 1000}))
	p.write(10, put("expires", "v", attr.KeyOptions{TTLMillis: 10}), put("leased", "v", attr.KeyOptions{Lease: 7}))
	p.write(1, put("k", "v", attr.KeyOptions{}), put("expires", "kept", attr.KeyOptions{}), put("leased", "kept", attr.KeyOptions{}))
	create := put("k", "mine", attr.KeyOptions{Conditional: true})
	require.Equal(t, protocol.CodeOverloaded, p.write(10, create).Code)
	check := &wire.TransactionPart{Checks: []wire.KeyCheck{{Key: []byte("k")}}}
	require.Equal(t, protocol.CodeTransactionConflict, p.apply(TransactionPrepare(p.transaction(20), OnlyPart, check)).Code)
	p.apply(LeaseRevoke(7))
	p.now += 20
	p.sweep()
	p.end(1, true)
	p.sweep()
	require.Equal(t, protocol.CodeConditionFailed, p.write(10, create).Rejected())
	require.EqualValues(t, 3, p.s.Keys.Keys)
}

func TestRetentionBySizeKeepsTheNewestCleanedRecords(t *testing.T) {
	p := newCompactedLog(t)
	p.apply(KeysConfigure(logConfig))
	for i := range 11 {
		p.write(10, batch.Record{Key: fmt.Append(nil, i), Value: make([]byte, 1000)})
	}
	p.now += 100
	p.sweep()
	for keep, want := range map[uint64]protocol.Offset{0: 10, 2500: 7, 20_000: 0} {
		got, err := p.view().SizePoint(0, keep)
		require.NoError(t, err)
		require.Equal(t, want, got, "keeping %d bytes", keep)
	}
}

// TestMarkersBeginWithSafeguards checks that Kafka consumers never get an aborted batch whose marker is missing.
func TestMarkersBeginWithSafeguards(t *testing.T) {
	p := newCompactedLog(t)
	p.s = New(100, 10)
	p.write(1, put("k", "unmarked", attr.KeyOptions{}))
	p.apply(TransactionEndMarked(p.transaction(1), false))
	p.numbers[1]++
	p.write(1, put("k", "marked", attr.KeyOptions{}))
	require.EqualValues(t, 2, p.s.Next)
	p.s.BeginOps(&Command{version: VersionSafeguards})
	p.end(1, false)
	p.end(2, true)
	batches, aborted, err := p.s.FilterStable(p.logFrom(0, 10), 0, 0)
	require.NoError(t, err)
	require.Equal(t, []protocol.Offset{1}, aborted)
	require.Equal(t, []protocol.Offset{1}, p.offsetsIn(batches, nil))
	require.EqualValues(t, 4, p.s.SkipAborted(2))
}
