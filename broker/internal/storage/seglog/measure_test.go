package seglog

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

var jobFormats = []string{"none", "zstd", "s2", "kafka-uncompressed", "kafka-gzip"}

// jobLog is a log whose records are removed one by one.
type jobLog struct {
	*Log
	t       testing.TB
	mem     *storefs.Mem
	removed offsetset.Set
}

func newJobLog(t testing.TB, segmentBytes int64) *jobLog {
	mem := newDir(t)
	l := create(t, mem, 0, Options{SegmentBytes: segmentBytes, TailCacheBytes: -1})
	t.Cleanup(func() { _ = l.Close() })
	l.EnableFiltering()
	return &jobLog{Log: l, t: t, mem: mem}
}

// jobValue returns a value that compresses to about half.
func jobValue(o protocol.Offset, size int) (value []byte) {
	for random := rand.NewPCG(uint64(o), 1); len(value) < size; {
		value = fmt.Appendf(value, "%x", random.Uint64())
	}
	return value[:size]
}

func (l *jobLog) publish(format string, count int, size func(i int) int) {
	builder := batch.NewBuilder(map[string]batch.Compression{"zstd": batch.Zstd, "s2": batch.S2}[format])
	for i := range count {
		require.NoError(l.t, builder.Add(batch.Record{Value: jobValue(l.Next()+protocol.Offset(i), size(i)), Timestamp: 1}))
	}
	b := must(builder.Build(nil, 7, 1, protocol.Sequence(l.Next())))
	if format[0] == 'k' {
		b = must(batch.FromKafka(nil, must(batch.AppendKafka(nil, b)), batch.KafkaOptions{Compression: format[len("kafka-"):]}))
	}
	batch.Stamp(b, l.Next(), 3, 1)
	require.NoError(l.t, l.Append(b, must(batch.ParseHeader(b))))
}

func textSize(int) int { return 140 }

// finish removes the records that open does not select.
func (l *jobLog) finish(open func(protocol.Offset) bool) {
	for o := range l.Next() {
		if !open(o) {
			l.removed.Add(o)
		}
	}
	l.SetRemoved(l.removed.Clone())
	require.NoError(l.t, l.Measure(l.removed.Clone(), false))
}

func (l *jobLog) clean() {
	require.NoError(l.t, l.SealDirty())
	for l.Dirty(true) {
		must(l.Clean(0, true))
	}
}

// stored returns the offsets of the records, and checks their values.
func (l *jobLog) stored() (offsets []protocol.Offset) {
	for b, rest, err := batch.Split(readAll(l.t, l.Log, l.Start(), 1<<20)); err == nil; b, rest, err = batch.Split(rest) {
		it := must(batch.Records(b, batch.ReadOptions{}))
		for r, ok := it.Next(); ok; r, ok = it.Next() {
			require.Equal(l.t, jobValue(it.Offset(), len(r.Value)), r.Value)
			offsets = append(offsets, it.Offset())
		}
	}
	return offsets
}

func TestSpaceFollowsTheOpenRecordsOfABatch(t *testing.T) {
	for _, format := range jobFormats {
		l := newJobLog(t, 1<<20)
		l.publish(format, 100, func(i int) int { return max(200, 500_000*(1-i)) })
		l.finish(func(o protocol.Offset) bool { return o > 0 })
		estimate := l.RetainedBytes()
		require.Less(t, estimate, int64(99*220), "%s: the one finished record took nearly all the space", format)
		l.clean()
		require.Less(t, l.Bytes(), estimate*5/4, format)
		require.Len(t, l.stored(), 99)

		l.finish(func(o protocol.Offset) bool { return o%2 == 0 })
		l.finish(func(o protocol.Offset) bool { return o%40 == 0 })
		l.clean()
		require.Equal(t, []protocol.Offset{40, 80}, l.stored(), format)
		require.Less(t, l.Bytes(), int64(600), format)
		l.finish(func(protocol.Offset) bool { return false })
		require.Zero(t, l.RetainedBytes(), format)
	}
}

func TestMeasureSpreadsScatteredRemovalsOverCalls(t *testing.T) {
	l := newJobLog(t, 1<<20)
	for range 30 {
		l.publish("none", 1000, textSize)
	}
	open := func(o protocol.Offset) bool { return o%1000 != 5 }
	l.finish(open)
	first := l.Bytes() - l.RetainedBytes()
	for range 4 {
		l.finish(open)
	}
	all := l.Bytes() - l.RetainedBytes()
	require.Less(t, first, all/2)
	require.EqualValues(t, 30*batch.EncodedSize(&batch.Record{Value: jobValue(0, 140), Timestamp: 1}), all)
}

func TestRepairOfABatchThatReplicasHaveFilteredDifferently(t *testing.T) {
	replica := func(start protocol.Offset, cleaned bool) *jobLog {
		l := newJobLog(t, 1<<20)
		l.publish("none", 1000, textSize)
		l.publish("none", 1, textSize)
		require.NoError(t, l.SetStart(998))
		if l.finish(func(o protocol.Offset) bool { return o >= start }); cleaned {
			l.clean()
		}
		return l
	}
	from := func(l *jobLog) Fetch {
		return func(o protocol.Offset, maxBytes int) ([]byte, error) { return l.Read(o, maxBytes, nil) }
	}
	for _, cleaned := range []bool{false, true} {
		l := replica(998, cleaned)
		f := must(l.mem.OpenFile(fileName(testDir, 0, logSuffix), os.O_RDWR))
		must(f.WriteAt([]byte("damage"), batch.HeaderSize+20))
		require.NoError(t, f.Close())
		_, err := l.Repair(0, from(replica(999, true)))
		require.ErrorIs(t, err, errRemovedElsewhere)
		must(l.Repair(0, from(replica(998, !cleaned))))
		require.Equal(t, []protocol.Offset{998, 999, 1000}, l.stored())
	}
}

// BenchmarkQueueSpace times measuring and cleaning 100,000 jobs of which a share stays open. It reports the size of all
// files, and what counts towards the size limit, relative to the open jobs' share of the original log.
func BenchmarkQueueSpace(b *testing.B) {
	for _, format := range jobFormats {
		for _, percent := range []protocol.Offset{1, 10, 51} {
			b.Run(fmt.Sprintf("%s/open=%d%%", format, percent), func(b *testing.B) {
				for b.Loop() {
					b.StopTimer()
					l := newJobLog(b, 1<<20)
					for range 100 {
						l.publish(format, 1000, textSize)
					}
					live, disk := float64(l.Bytes())*float64(percent)/100, int64(0)
					b.StartTimer()
					l.finish(func(o protocol.Offset) bool { return o*37%100 < percent })
					l.clean()
					for _, e := range must(l.mem.ReadDir(testDir)) {
						disk += must(e.Info()).Size()
					}
					b.ReportMetric(float64(disk)/live, "disk/live")
					b.ReportMetric(float64(l.RetainedBytes())/live, "counted/live")
				}
			})
		}
	}
}
