package queueindex

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

const keyCount = 5000

func keyOf(o protocol.Offset) []byte { return fmt.Append(nil, o%keyCount) }

// fill adds messages with random attributes, for three runs of keys and more of timers.
func fill(t *testing.T, x *Index) (all []attr.Attributes) {
	random := rand.New(rand.NewPCG(1, 0))
	for o := range protocol.Offset(3*runEntries + 1000) {
		a := attr.Attributes{DeliverAt: random.Int64N(1000), Priority: uint8(14 + random.IntN(3))}
		if random.IntN(2) == 0 {
			a.ExpiresAt = a.DeliverAt + 1 + random.Int64N(500)
		}
		all = append(all, a)
		if x.Add(o, keyOf(o), a, 0); x.Full() {
			require.NoError(t, x.Flush())
		}
	}
	return all
}

func requireClassified(t *testing.T, x *Index, all []attr.Attributes, now int64) {
	t.Helper()
	ready, expired := x.Classify(offsetset.Range(0, x.End()))
	for n, a := range all {
		o, over := protocol.Offset(n), a.ExpiresAt != 0 && a.ExpiresAt <= now
		if expired.Contains(o) != over || ready[a.Priority].Contains(o) != (!over && a.DeliverAt <= now) || x.Priority(o) != a.Priority {
			t.Fatalf("message %d with %+v is classified wrongly at time %d", o, a, now)
		}
	}
}

func TestTimersFireOnceAcrossRestarts(t *testing.T) {
	files := new(MemFiles)
	x := Open(files, "a", false)
	all := fill(t, x)
	require.Less(t, len(x.m.Timers), runEntries)
	fired, want := 0, 0
	for _, a := range all {
		want += int(min(1, a.DeliverAt) + min(1, a.ExpiresAt))
	}
	for now := int64(100); now <= 1500; now += 200 {
		require.NoError(t, x.Advance(now, func(protocol.Offset, Status) { fired++ }))
		require.Greater(t, x.NextTimer(), now)
		require.NoError(t, x.Save())
		x = Open(files, "a", false)
		requireClassified(t, x, all, now)
	}
	require.Equal(t, want, fired)
	names, _ := files.List()
	require.Equal(t, []string{"a.manifest"}, names)
}

func TestWithKey(t *testing.T) {
	files := new(MemFiles)
	x := Open(files, "a", true)
	fill(t, x)
	require.NoError(t, x.Save())
	x = Open(files, "a", true)
	for first := protocol.Offset(0); first < keyCount; first += 37 {
		var got, want []protocol.Offset
		for o := first + keyCount; o < x.End()-10; o += keyCount {
			want = append(want, o)
		}
		for o, err := range x.WithKey(keyOf(first), keyCount, x.End()-10) {
			require.NoError(t, err)
			got = append(got, o)
		}
		require.Equal(t, want, got)
	}
}

func TestFinalMessagesFreeTheDisk(t *testing.T) {
	files := new(MemFiles)
	x := Open(files, "a", true)
	fill(t, x)
	x.Trim(1, offsetset.Range(1, x.End()))
	require.NoError(t, x.Save())
	names, _ := files.List()
	require.Len(t, names, 3, "the manifest, and the two runs with the first message")
	require.NoError(t, Prune(files, func(name string) bool { return name != "a" }))
	names, _ = files.List()
	require.Empty(t, names)
}

func TestDamageIsFound(t *testing.T) {
	files := new(MemFiles)
	x := Open(files, "a", false)
	fill(t, x)
	require.NoError(t, x.Save())
	names, _ := files.List()
	for _, name := range names {
		intact, _ := files.ReadFile(name)
		flipped := slices.Clone(intact)
		flipped[len(flipped)/2] ^= 1
		for _, damaged := range [][]byte{flipped, intact[:len(intact)/2], nil} {
			copied := new(MemFiles)
			for _, other := range names {
				b, _ := files.ReadFile(other)
				require.NoError(t, copied.WriteFile(other, b))
			}
			require.NoError(t, copied.WriteFile(name, damaged))
			if x := Open(copied, "a", false); strings.HasSuffix(name, "manifest") {
				require.Zero(t, x.End())
			} else {
				require.Error(t, x.Advance(2000, nil))
			}
		}
	}
}

type fullDisk struct{ MemFiles }

func (*fullDisk) WriteFile(string, []byte) error { return errors.New("the disk is full") }

func TestFailedWritesLoseNothing(t *testing.T) {
	x := Open(new(fullDisk), "a", false)
	all := slices.Repeat([]attr.Attributes{{DeliverAt: 10, Priority: 1}}, runEntries)
	for o, a := range all {
		x.Add(protocol.Offset(o), nil, a, 0)
	}
	require.Error(t, x.Flush())
	require.False(t, x.Full())
	require.Error(t, x.Save())
	require.NoError(t, x.Advance(10, nil))
	requireClassified(t, x, all, 10)
}

func TestClockThatStepsBack(t *testing.T) {
	x := Open(new(MemFiles), "a", false)
	require.NoError(t, x.Advance(2*maxClockStep, nil))
	require.NoError(t, x.Advance(maxClockStep, nil))
	require.ErrorIs(t, x.Advance(0, nil), errClockStepped)
}
