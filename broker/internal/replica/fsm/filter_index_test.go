package fsm

import (
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/keyscan"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// committedView is a machine as a keyscan.Partition.
type committedView struct{ *Machine }

func (v committedView) Bounds() (start, next protocol.Offset) { return v.CommittedBounds() }

func (v committedView) TailStart() protocol.Offset {
	start, _ := v.Machine.Bounds()
	return start
}

func (v committedView) Read(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error) {
	return v.ReadCommitted(from, maxBytes, dst)
}

// filterTest writes to a replica, and reads it with and without the filter index.
type filterTest struct {
	testing.TB
	r   *replica
	log keyLog
	rng *rand.Rand
}

func (x *filterTest) do(ops ...state.Op) {
	x.log.add(ops...)
	x.r.apply(x.log.entries[len(x.log.entries)-1])
}

func (x *filterTest) batch(c batch.Compression, seq protocol.Sequence, n int, record func(int) batch.Record) []byte {
	builder := batch.NewBuilder(c)
	for i := range n {
		require.NoError(x, builder.Add(record(i)))
	}
	b, err := builder.Build(nil, 1, 0, seq)
	require.NoError(x, err)
	return b
}

func (x *filterTest) write(c batch.Compression, n int, record func(int) batch.Record) {
	x.do(state.Append(x.batch(c, x.log.seq, n, record)))
	x.log.seq += protocol.Sequence(n)
}

// fill writes n keys, in batches of 100.
func (x *filterTest) fill(format string, n int) {
	for first := 0; first < n; first += 100 {
		x.write(batch.None, min(100, n-first), func(i int) batch.Record {
			return batch.Record{Key: fmt.Appendf(nil, format, first+i), Value: make([]byte, 80)}
		})
	}
}

// read returns the offsets of the matching records, and the bytes that the index has read for them.
func (x *filterTest) read(from protocol.Offset, indexed bool, filters ...wire.KeyFilter) (offsets []protocol.Offset, cost int) {
	var matcher keyfilter.Matcher[int]
	matcher.Add(0, filters...)
	for _, end := x.r.m.CommittedBounds(); from < end; {
		var batches []byte
		var read int
		var err error
		if indexed {
			batches, read, err = keyscan.Read(committedView{x.r.m}, filters, from, 2000)
		} else {
			batches, err = x.r.m.ReadCommitted(from, 1<<20, nil)
		}
		require.NoError(x, err)
		require.NotEmpty(x, batches)
		for cost += read; len(batches) > 0; {
			b, rest, _ := batch.Split(batches)
			it, err := batch.Records(b, batch.ReadOptions{})
			require.NoError(x, err)
			for r, ok := it.Next(); ok; r, ok = it.Next() {
				if it.Offset() >= from && matcher.Matches(&r) {
					offsets = append(offsets, it.Offset())
				}
			}
			h := it.Header()
			batches, from = rest, h.Next()
		}
	}
	return offsets, cost
}

func (x *filterTest) latest(filter wire.KeyFilter, perPage int) (offsets []protocol.Offset, pages int) {
	for from := []byte{}; from != nil; pages++ {
		var err error
		limit := len(offsets) + perPage
		from, err = keyscan.Latest(committedView{x.r.m}, filter, from, func(r *keyindex.Record) bool {
			if len(offsets) == limit {
				return false
			}
			offsets = append(offsets, r.Offset)
			return true
		})
		require.NoError(x, err)
	}
	return offsets, pages
}

func (x *filterTest) files() []string { return storefs.Glob(x.r.mem, testDir, "*.filters/*") }

func patternOf(text string) wire.KeyFilter {
	return wire.KeyFilter{Kind: wire.FilterPattern, Text: []byte(text)}
}

func (x *filterTest) randomLevels() []string {
	return []string{[]string{"a", "ab", "", "$s"}[x.rng.IntN(4)], fmt.Sprint(x.rng.IntN(30)), fmt.Sprint(x.rng.IntN(30))}[:min(3, 1+x.rng.IntN(8))]
}

func (x *filterTest) randomRecord(int) batch.Record {
	r := batch.Record{Key: []byte(strings.Join(x.randomLevels(), "/"))}
	if x.rng.IntN(8) > 0 {
		r.Value = []byte("v")
	}
	return r
}

func (x *filterTest) randomFilter() wire.KeyFilter {
	levels := x.randomLevels()
	switch key := []byte(strings.Join(levels, "/")); x.rng.IntN(5) {
	case 0:
		return wire.KeyFilter{Kind: wire.FilterExact, Text: key}
	case 1:
		return wire.KeyFilter{Kind: wire.FilterPrefix, Text: key[:x.rng.IntN(len(key)+1)]}
	case 2:
		return patternOf(string(key) + "/#")
	}
	levels[x.rng.IntN(len(levels))] = "+"
	return patternOf(strings.Join(levels, "/"))
}

func (x *filterTest) compare() {
	start, end := x.r.m.CommittedBounds()
	from := start + protocol.Offset(x.rng.IntN(2))*protocol.Offset(x.rng.Uint64N(uint64(end-start)+1))
	filters := []wire.KeyFilter{x.randomFilter(), x.randomFilter(), x.randomFilter()}[:1+x.rng.IntN(3)]
	want, _ := x.read(from, false, filters...)
	got, _ := x.read(from, true, filters...)
	require.Equal(x, want, got, "%q from %d", filters, from)
	if !x.r.m.Compacted() {
		return
	}
	var matcher keyfilter.Matcher[int]
	matcher.Add(0, filters[0])
	want = nil
	require.NoError(x, x.r.m.ViewKeys(func(v *keyindex.View) error {
		return v.Entries(nil, nil, func(key []byte, e keyindex.Entry) bool {
			if !e.Deleted && matcher.Matches(&batch.Record{Key: key}) {
				want = append(want, e.Offset)
			}
			return true
		})
	}))
	got, _ = x.latest(filters[0], 1+x.rng.IntN(30))
	require.Equal(x, want, got, "the latest of %q", filters[0])
}

func (x *filterTest) damage(name string) {
	f, err := x.r.mem.OpenFile(name, os.O_RDWR)
	require.NoError(x, err)
	defer f.Close()
	switch size, _ := f.Size(); x.rng.IntN(3) {
	case 0:
		err = x.r.mem.Remove(name)
	case 1:
		err = f.Truncate(size / 2)
	default:
		_, err = f.WriteAt(make([]byte, size), 0)
	}
	require.NoError(x, err)
}

func (x *filterTest) randomStep(open *state.Transaction) {
	switch x.rng.IntN(24) {
	case 0:
		closeReplica(x, x.r)
		x.r.open(x.r.m.Applied())
		require.Empty(x, x.files())
	case 1:
		other := newReplica(x, storefs.NewMem())
		x.log.add()
		other.apply(x.log.entries...)
		x.r.recover(other.snapshot())
		closeReplica(x, other)
		require.Empty(x, x.files())
	case 2, 3: // retention, or compaction
		_, end := x.r.m.CommittedBounds()
		x.do(state.SetStart(protocol.Offset(x.rng.Uint64N(uint64(end) + 1))))
		x.r.sync()
	case 4:
		for _, name := range x.files() {
			x.damage(name)
		}
	case 5, 6:
		x.do(state.TransactionPrepare(*open, 1, &wire.TransactionPart{Batches: [][]byte{x.batch(batch.S2, 0, 50, x.randomRecord)}}))
	case 7, 8, 9, 10:
		x.do(state.TransactionEnd(*open, x.rng.IntN(2) == 0))
		open.Number++
	case 11, 12, 13:
		time.Sleep(time.Hour)
		x.do(state.KeysExpire())
		x.do(state.SetStart(x.r.m.KeySummary().Cleaned))
	default:
		x.write([]batch.Compression{batch.None, batch.S2}[x.rng.IntN(2)], 1+x.rng.IntN(400), x.randomRecord)
	}
}

func TestFilterIndexAgreesWithAPlainScan(t *testing.T) {
	seeds, withFiles, compacted := uint64(45), 0, map[keyindex.Mode]bool{}
	if testing.Short() {
		seeds = 9
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				x := &filterTest{TB: t, r: newReplica(t, storefs.NewMem()), rng: rand.New(rand.NewPCG(seed, 0))}
				defer closeReplica(t, x.r)
				if x.log.version = state.VersionSafeguards; seed%3 > 0 {
					x.do(state.KeysConfigure([]keyindex.Config{1: {}, {Mode: keyindex.Log, SegmentBytes: 4000, SegmentMillis: 5000}}[seed%3]))
					require.True(t, x.r.m.Compacted())
				}
				open := state.Transaction{Producer: 10, Number: 1, Deadline: math.MaxInt64}
				for range 50 {
					x.randomStep(&open)
					x.compare()
					x.compare()
					withFiles += min(1, len(x.files()))
					if st := &x.r.m.st; st.First() < st.Start {
						compacted[st.Keys.Mode] = true
					}
				}
			})
		})
	}
	require.Positive(t, withFiles)
	require.Len(t, compacted, 2)
}

func TestFilterIndexSkipsOtherKeysAndFollowsRetention(t *testing.T) {
	x := &filterTest{TB: t, r: newReplica(t, storefs.NewMem())}
	defer closeReplica(t, x.r)
	x.fill("fleet/secret/%d", 50_000)
	require.Empty(t, x.files(), "nobody has filtered")
	for _, f := range []wire.KeyFilter{
		patternOf("fleet/+/%d"), patternOf("fleet/secret/%d/#"),
		{Kind: wire.FilterExact, Text: []byte("fleet/secret/%d")}, {Kind: wire.FilterPrefix, Text: []byte("fleet/secret/%d")},
	} {
		x.read(0, true, wire.KeyFilter{Kind: f.Kind, Text: fmt.Appendf(nil, string(f.Text), 10_000)})
		got, cost := x.read(0, true, wire.KeyFilter{Kind: f.Kind, Text: fmt.Appendf(nil, string(f.Text), 45_678)})
		require.Equal(t, []protocol.Offset{45_678}, got)
		require.Less(t, cost, 64<<10, "%s", f.Text)
	}
	require.NotEmpty(t, x.files())
	for _, name := range x.files() {
		data, err := x.r.mem.ReadAll(name)
		require.NoError(t, err)
		require.NotContains(t, string(data), "secret")
	}
	x.do(state.SetStart(50_000))
	x.r.sync()
	require.Empty(t, x.files())
}

func TestWildcardFindsItsKeysInOnePage(t *testing.T) {
	x := &filterTest{TB: t, r: newReplica(t, storefs.NewMem())}
	defer closeReplica(t, x.r)
	x.do(state.KeysConfigure(keyindex.Config{}))
	x.fill("devices/%d/state", 25_000)
	x.fill("devices/%d/rare", 2)
	for pattern, want := range map[string][]protocol.Offset{"devices/+/rare": {25_000, 25_001}, "+/1/#": {25_001, 1}} {
		got, pages := x.latest(patternOf(pattern), 100)
		require.Equal(t, want, got)
		require.Equal(t, 1, pages)
	}
}

func newFilterBenchmark(b *testing.B) *filterTest {
	m := New(Config{Dir: b.TempDir(), Partition: testPartition})
	_, err := m.Open(nil)
	require.NoError(b, err)
	b.Cleanup(func() { m.Close() })
	return &filterTest{TB: b, r: &replica{t: b, m: m}}
}

// BenchmarkFilteredCatchUp reads the one command of a device behind the readings of others. The first reader builds the index.
func BenchmarkFilteredCatchUp(b *testing.B) {
	for _, readings := range []int{40_000, 400_000, 4_000_000} {
		b.Run(fmt.Sprint(readings), func(b *testing.B) {
			x := newFilterBenchmark(b)
			for range readings / 40_000 {
				x.fill("meters/%d", 40_000)
				clear(x.log.entries)
			}
			x.fill("commands/%d/valve", 1000)
			benchmarkDevices(b, func(device int) {
				got, _ := x.read(0, true, patternOf(fmt.Sprintf("commands/%d/#", device)))
				require.Len(b, got, 1)
			})
		})
	}
}

// BenchmarkFilteredLatest finds the two keys of a device among those of a fleet.
func BenchmarkFilteredLatest(b *testing.B) {
	for _, keys := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(keys), func(b *testing.B) {
			x := newFilterBenchmark(b)
			x.do(state.KeysConfigure(keyindex.Config{}))
			x.fill("fleet/config/%d", keys/2)
			x.fill("fleet/state/%d", keys/2)
			x.r.sync()
			benchmarkDevices(b, func(device int) {
				got, _ := x.latest(patternOf(fmt.Sprint("fleet/+/", device)), 100)
				require.Len(b, got, 2)
			})
		})
	}
}

// benchmarkDevices reports the processor time of the first read, and of each later one.
func benchmarkDevices(b *testing.B, read func(device int)) {
	used := func() float64 {
		var u syscall.Rusage
		require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		return float64(u.Utime.Nano() + u.Stime.Nano())
	}
	begun := used()
	read(0)
	built := used()
	for i := 0; b.Loop(); i++ {
		read(i % 1000)
	}
	b.ReportMetric((used()-built)/1e3/float64(b.N), "cpu-µs/op")
	b.ReportMetric((built-begun)/1e6, "first-cpu-ms")
}
