package history

import (
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// fill appends events at the times from 0 on, in steps of different sizes, and returns them.
func fill(t *testing.T, l *Log, count int) (all []Event) {
	random := rand.New(rand.NewPCG(1, 2))
	var b Builder
	for n := range count {
		e := Event{Kind: []Kind{1, 2, Forwarded, Failed, Copied}[random.IntN(5)], At: int64(n), Attempts: random.Uint32N(300)}
		e.Offset = protocol.Offset(n + random.IntN(2000))
		e.Reason = []string{"", "", "busy", strings.Repeat("x", random.IntN(256))}[random.IntN(4)]
		if e.Kind.Ends() {
			e.AppendedAt, e.KeyHash = int64(e.Offset), HashKey(strconv.Itoa(random.IntN(50)))
		} else if e.Kind == Copied {
			e.To = attr.Position{Topic: 9, Partition: 3, Offset: protocol.Offset(random.Uint64())}
		}
		b.Add("send", &e)
		if all = append(all, e); random.IntN(200) == 0 || n == count-1 {
			segments := b.Take()
			require.True(t, Valid(segments))
			l.Append(segments, e.At)
		}
	}
	return all
}

func search(t *testing.T, l *Log, q *Query) (found []Event) {
	require.NoError(t, l.Search(q, func(subscription string, e Event) bool {
		require.Equal(t, "send", subscription)
		found = append(found, e)
		return true
	}))
	return found
}

func TestSearchFindsWhatWasAppended(t *testing.T) {
	var written, l Log
	all := fill(t, &written, 20_300)
	require.NoError(t, l.DecodeCheckpoint(written.AppendCheckpoint(nil)))
	l.memory = written.memory
	require.True(t, l.Stored() && l.InMemory())
	for _, q := range []*Query{
		{Offsets: []protocol.Offset{all[0].Offset}},
		{Offsets: []protocol.Offset{2500, 2501, 2502, 12_000, all[len(all)-1].Offset}},
		{KeyHash: HashKey("7"), Until: math.MaxInt64},
		{KeyHash: HashKey("7"), Since: 5000, Until: 9000},
	} {
		want := xslices.Filter(all, func(e Event) bool { return q.selects(&e) })
		require.NotEmpty(t, want)
		require.Equal(t, want, search(t, &l, q))
	}
	require.NoError(t, l.memory.Scan(nil, []byte{0xff}, func(_, value []byte) bool {
		require.LessOrEqual(t, len(value), blockBytes)
		return true
	}))
}

func TestTrimKeepsWhatTheLimitsAllow(t *testing.T) {
	var l Log
	all := fill(t, &l, 20_000)
	q := &Query{KeyHash: HashKey("7"), Until: math.MaxInt64}
	trim := func(limits Limits, now int64) []Event {
		for l.Exceeds(limits, now) {
			l.Trim(limits, now)
		}
		return search(t, &l, q)
	}
	kept := trim(Limits{AgeMillis: 10_000, Bytes: math.MaxUint64}, 20_000)
	require.Subset(t, kept, xslices.Filter(all, func(e Event) bool { return q.selects(&e) && e.At >= 10_000 }))
	require.Greater(t, kept[0].At, int64(7000))

	require.Less(t, len(trim(Limits{Bytes: 100 << 10}, 20_000)), len(kept))
	require.LessOrEqual(t, l.Bytes(), uint64(100<<10+tailBytes))

	require.Empty(t, trim(Limits{AgeMillis: 10_000, Bytes: math.MaxUint64}, 40_000))
	require.Zero(t, l.Bytes())
	require.NoError(t, l.memory.Scan(nil, []byte{0xff}, func(key, _ []byte) bool {
		t.Errorf("the row %q is left", key)
		return false
	}))
}

func TestATrickleKeepsEventsForOnceToTwiceTheirAge(t *testing.T) {
	var l Log
	var b Builder
	limits := Limits{AgeMillis: 100, Bytes: math.MaxUint64}
	for now := range int64(1000) {
		b.Add("send", &Event{Kind: 1, At: now, KeyHash: 7})
		l.Append(b.Take(), now)
		if l.Exceeds(limits, now) {
			l.Trim(limits, now)
		}
		oldest := search(t, &l, &Query{KeyHash: 7})[0].At
		require.LessOrEqual(t, oldest, max(0, now-100))
		require.GreaterOrEqual(t, oldest, now-202)
	}
	require.False(t, l.Stored())
}
