package seglog

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

const (
	minute = int64(60_000)
	month  = 30 * 24 * 60 * minute
	noon   = 1_800_000_000_000 // a right time
)

// wasAhead returns a log of one record a minute from noon on. The clock of the leader was a month ahead for records 10 to 19, so that
// all stamps are from then on.
func wasAhead(t *testing.T, fs storefs.FS, o Options) *Log {
	l := create(t, fs, 0, o)
	for i := range int64(40) {
		leader := noon + i*minute
		if i >= 10 && i < 20 {
			leader += month
		}
		stamp := leader
		if i >= 20 {
			stamp = noon + 19*minute + month
		}
		raw := buildBatch(t, l.Next(), 1, 50, stamp)
		h, err := batch.ParseHeader(raw)
		require.NoError(t, err)
		require.NoError(t, l.AppendAt(raw, h, leader))
	}
	return l
}

func TestOffsetForTimeAfterAClockWasAhead(t *testing.T) {
	for name, opts := range map[string]Options{"one segment": {}, "many": {SegmentBytes: 500}} {
		t.Run(name, func(t *testing.T) {
			fs := newDir(t)
			l := wasAhead(t, fs, opts)
			now := noon + 40*minute
			check := func(l *Log, ms int64, want protocol.Offset) {
				t.Helper()
				got, err := l.OffsetForTime(ms)
				require.NoError(t, err)
				require.Equal(t, want, got, "after %d minutes", (ms-noon)/minute)
			}
			all := func(l *Log) {
				t.Helper()
				check(l, noon+25*minute, 10) // early, while nobody has told the log what time it is
				l.Date(now, 0, false, 0)
				for i := range int64(40) {
					if want := protocol.Offset(i); i <= 10 || i > 20 {
						check(l, noon+i*minute, want)
						check(l, noon+i*minute-1, want)
					} else {
						check(l, noon+i*minute, 10) // no record of that time is left out
					}
				}
				check(l, now, 40)
				check(l, now+2*month, 40)
			}
			all(l)
			require.NoError(t, l.Sync())
			require.NoError(t, l.Close())
			l = open(t, fs, 40, opts)
			all(l)
			raw := buildBatch(t, 40, 1, 50, noon+19*minute+month)
			h, err := batch.ParseHeader(raw)
			require.NoError(t, err)
			require.NoError(t, l.AppendAt(raw, h, now))
			check(l, now, 40)
			check(l, now-1, 40)
			require.NoError(t, l.Sync())
			require.NoError(t, l.Close())

			// Without its indexes the log knows of the stamps alone. It then begins too early, never too late.
			for _, n := range names(t, fs) {
				if _, ok := parseFileName(n, indexSuffix); ok {
					require.NoError(t, fs.Remove(testDir+"/"+n))
				}
			}
			l = open(t, fs, 41, opts)
			l.Date(now, 0, false, 0)
			for i := range int64(40) {
				got, err := l.OffsetForTime(noon + i*minute)
				require.NoError(t, err)
				require.LessOrEqual(t, got, protocol.Offset(i))
			}
		})
	}
}

func TestDate(t *testing.T) {
	const hour = uint64(60 * minute)
	now := noon + 40*minute
	l := wasAhead(t, newDir(t), Options{SegmentBytes: 500})
	defer l.Close()
	sealed := l.SealedEnd()
	require.Zero(t, l.RetentionPoint(1<<60, 1, 0), "of no known age")

	l.Date(now, 1000, false, 0)
	require.Zero(t, l.RetentionPoint(1000, hour, 0))
	require.Equal(t, protocol.Offset(20), l.RetentionPoint(1000, uint64(19*minute), 0), "stamps that are ahead keep nothing")
	l.Date(now+month, 2000, false, 0)
	require.Zero(t, l.RetentionPoint(2000, hour, 0), "the wall clock is not asked twice")
	l.Date(now-month, 3000, false, 0)
	require.Equal(t, sealed, l.RetentionPoint(3000+int64(hour), hour, 0), "the monotonic clock goes on")

	before := l.Next()
	add(t, l, 1, 400, now)
	add(t, l, 1, 400, now)
	l.Date(now+month, 5000, true, 0)
	require.Equal(t, before, l.RetentionPoint(5000+int64(hour), hour, 0))
	require.Equal(t, before+1, l.RetentionPoint(5001+int64(hour), hour, 0), "what came while the clock was set is as old as its arrival")
	l.Date(now+2*month, 5000, true, All)
	require.Equal(t, l.SealedEnd(), l.RetentionPoint(5000, hour, 0), "dated again")
}

func TestAppendTime(t *testing.T) {
	for name, opts := range map[string]Options{"one segment": {}, "many": {SegmentBytes: 500, IndexEveryBytes: 100}} {
		t.Run(name, func(t *testing.T) {
			fs := newDir(t)
			l := create(t, fs, 0, opts)
			for i := range int64(30) {
				add(t, l, 3, 50, noon+i*minute)
			}
			require.NoError(t, l.SetStart(10))
			check := func(l *Log) {
				for o := protocol.Offset(10); o < 90; o++ {
					got, err := l.AppendTime(o)
					require.NoError(t, err)
					require.Equal(t, noon+int64(o/3)*minute, got, "offset %d", o)
				}
				for _, o := range []protocol.Offset{9, 90} {
					_, err := l.AppendTime(o)
					require.ErrorIs(t, err, protocol.ErrOffsetOutOfRange)
				}
			}
			check(l)
			require.NoError(t, l.Sync())
			require.NoError(t, l.Close())
			l, err := Open(fs, testDir, 90, opts)
			require.NoError(t, err)
			require.NoError(t, l.SetStart(10))
			check(l)
			require.NoError(t, l.Close())
			_, err = l.AppendTime(20)
			require.ErrorIs(t, err, ErrClosed)
		})
	}
}
