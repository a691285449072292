package archive

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
)

// Pruning broke restores in litestream#1084 and #1270.
func TestPruningKeepsEveryRetainedCut(t *testing.T) {
	for seed := range uint64(4) {
		h := newHistory(t, seed)
		for range 300 {
			switch head := h.head.Cut; {
			case h.oneIn(40):
				h.promote(head.Seq - h.random.Uint64N(min(20, head.Seq-head.Oldest+1)))
			case h.oneIn(25):
				h.prune(10 * time.Second)
				for seq := h.head.Cut.Oldest; seq <= h.head.Cut.Seq; seq += 1 + h.random.Uint64N(6) {
					require.Equal(t, h.want[seq], h.restore(seq), "seed %d, cut %d", seed, seq)
				}
				require.Empty(t, h.problems())
				require.Empty(t, must(h.archive.Audit(t.Context(), h.head, Share{Of: 1})))
			default:
				h.cut(0)
			}
		}
		require.Less(t, len(h.store.Names(cutsDir)), 250)
	}
}

// Leader changes leaked objects in kafka#15817, kafka#14004 and redpanda#8560, and so did a crash before the manifest in
// redpanda#8959.
func TestPruningRemovesOrphansButNoFence(t *testing.T) {
	h, ctx := newHistory(t, 0), t.Context()
	var orphans []string
	for _, w := range []*Writer{h.archive.NewCommandWriter(2), h.archive.NewBaseWriter(1)} {
		orphans = append(orphans, must(w.Add(ctx, []byte("x"))).Object)
		require.NoError(t, w.Flush(ctx))
	}
	require.NoError(t, h.store.Put(ctx, "cuts/.DS_Store", nil))
	paused := h.head
	h.cut(0)
	fenced := h.head
	h.promote(2)
	for range 200 {
		h.cut(0)
	}
	h.prune(time.Second)
	for _, name := range append(orphans, CutName(2), CutName(4)) {
		require.NotContains(t, h.store.Names(""), name)
	}
	require.Subset(t, h.store.Names(""), []string{CutName(1), CutName(3), "cuts/.DS_Store"})
	for _, old := range []*State{paused, fenced} {
		_, err := h.archive.Append(ctx, old, Cut{})
		require.ErrorIs(t, err, ErrConflict)
	}
	_, err := h.archive.At(ctx, time.Unix(5, 0))
	require.ErrorIs(t, err, ErrPruned)
}

func TestVerifyNamesEveryDamagedObject(t *testing.T) {
	for seed := range uint64(2) {
		h, ctx := newHistory(t, seed), t.Context()
		for len(h.store.Names(basesDir)) == 0 || len(h.uploading) > 0 {
			h.cut(0)
		}
		for _, name := range h.store.Names("") {
			data := must(h.store.Get(ctx, name, 0, 0))
			require.False(t, h.archive.key != nil && bytes.Contains(data, []byte("secret")))
			flipped := bytes.Clone(data)
			flipped[len(data)/2] ^= 1
			require.NoError(t, h.store.Delete(ctx, name))
			for _, next := range [][]byte{flipped, data[:len(data)-1], data} {
				require.Equal(t, []string{name}, h.problems())
				require.NoError(t, h.store.Put(ctx, name, next))
			}
		}
	}
}

func TestDamagedCutHidesOnlyItsNeighbourhood(t *testing.T) {
	h, ctx := newHistory(t, 0), t.Context()
	for range 19 {
		h.cut(0)
	}
	for _, seq := range []uint64{10, 20} {
		require.NoError(t, h.store.Put(ctx, CutName(seq), []byte("damaged")))
	}
	for second := int64(1); second <= 21; second++ {
		c, err := h.archive.At(ctx, time.Unix(second, 5e8))
		if second == 9 || second == 10 || second >= 19 {
			require.ErrorIs(t, err, ErrDamaged)
		} else {
			require.EqualValues(t, second, must(c, err).Seq)
		}
	}
	h.head = must(h.archive.Tip(ctx))
	h.promote(8)
	require.Equal(t, h.want[21], h.restore(21))
	require.EqualValues(t, 2, h.head.Timeline.Generation)
}

// Miscounted uploads lost data in kafka#22661 and #16681.
func TestAppendRefusesAHole(t *testing.T) {
	h := newHistory(t, 0)
	h.cut(0)
	_, err := h.archive.Append(t.Context(), h.head, Cut{Groups: []Group{{Shard: 1, After: 2, Position: Position{Index: 3}}}})
	require.ErrorContains(t, err, "continue neither")
}

func TestRepeatedCreateIsNoConflict(t *testing.T) {
	h := newHistory(t, 0)
	twice := New(&objectstoretest.Faulty{Store: h.store, Intercept: func(_ context.Context, _ objectstoretest.Call, do func() error) error {
		return errors.Join(do(), do())
	}}, nil)
	require.NoError(t, twice.Publish(t.Context(), &Cut{Seq: 2}))
	require.ErrorIs(t, twice.Publish(t.Context(), &Cut{Seq: 2}), ErrConflict)
}

// An upload hung for ever in issue 820 of Aiven's tiered storage plugin.
func TestHangingUploadEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := New(&objectstoretest.Faulty{Intercept: func(ctx context.Context, _ objectstoretest.Call, _ func() error) error {
			<-ctx.Done()
			return ctx.Err()
		}}, nil).NewCommandWriter(1)
		ref := must(w.Add(t.Context(), []byte("x")))
		require.ErrorContains(t, w.Flush(t.Context()), ref.Object)
	})
}

type unconditional struct{ objectstoretest.Memory }

func (u *unconditional) Create(ctx context.Context, name string, data []byte) error {
	return u.Put(ctx, name, data)
}

func TestProbeRefusesAStoreThatCannotFence(t *testing.T) {
	require.NoError(t, New(&objectstoretest.Memory{}, nil).Probe(t.Context()))
	require.ErrorContains(t, New(&unconditional{}, nil).Probe(t.Context()), "If-None-Match")
}

func TestKeyFiles(t *testing.T) {
	h, half := newHistory(t, 1), strings.Repeat("k", 16)
	for _, file := range []string{half + half + "\n", "\ufeff" + half + "\r\n" + half + " \r\n", "\xff\xfe" + strings.Repeat("k\x00", 32)} {
		_, err := New(h.store, must(ParseKey([]byte(file)))).Latest(t.Context())
		require.NoError(t, err)
	}
	for _, key := range []*Key{nil, must(ParseKey([]byte(half + half + "x")))} {
		_, err := New(h.store, key).Latest(t.Context())
		require.ErrorIs(t, err, ErrKey)
	}
	_, err := ParseKey([]byte(half))
	require.ErrorContains(t, err, "at least 32")
}

func TestBinaryKeysThatBeginLikeTextKeepTheirMeaning(t *testing.T) {
	text := strings.Repeat("k", 32)
	utf16 := "\xff\xfe" + strings.Repeat("k\x00", 32)
	for file, secret := range map[string]string{
		utf16 + "\x81":             text,
		utf16 + "\x00\xdc\x00\xdc": text + "\ufffd\ufffd",
		"\ufeff\x81" + text:        "\ufeff\x81" + text,
	} {
		require.Equal(t, secret, string(must(ParseKey([]byte(file))).secret))
	}
}

func TestDeletionsReadNoOtherCuts(t *testing.T) {
	h, ctx := newHistory(t, 0), t.Context()
	var seqs []uint64
	for shard, topic := range []string{"expired", "kept", "undone", "last"} {
		for _, c := range []Cut{{Groups: []Group{{Shard: uint64(shard), Topic: topic}}}, {Removed: []uint64{uint64(shard)}}, {Oldest: 3}} {
			h.head = must(h.archive.Append(ctx, h.head, c))
		}
		if seqs = append(seqs, h.head.Cut.Seq-1); topic == "undone" {
			h.promote(seqs[1])
		}
	}
	for _, name := range h.store.Names(cutsDir) {
		if name != CutName(seqs[1]) && name != CutName(seqs[3]) {
			require.NoError(t, h.store.Delete(ctx, name))
		}
	}
	var topics []string
	for c, err := range h.archive.Deletions(ctx, h.head.Cut) {
		topics = append(topics, must(c, err).Deleted...)
	}
	require.Equal(t, []string{"last", "kept"}, topics)
}

func TestVerifyOutlastsAFailedRead(t *testing.T) {
	h := newHistory(t, 0)
	var failed atomic.Bool
	h.archive = New(&objectstoretest.Faulty{Store: h.store, Intercept: func(_ context.Context, _ objectstoretest.Call, do func() error) error {
		if !failed.Swap(true) {
			return errors.New("slow down")
		}
		return do()
	}}, nil)
	require.Empty(t, h.problems())
}

func TestAuditFindsWhatTheLatestCutLacks(t *testing.T) {
	h, ctx := newHistory(t, 0), t.Context()
	for range 80 {
		h.cut(0)
	}
	seq := h.head.Cut.Seq
	for _, name := range slices.DeleteFunc(h.store.Names(""), func(name string) bool { return strings.HasPrefix(name, cutsDir) }) {
		data := must(h.store.Get(ctx, name, 0, 0))
		require.NoError(t, h.store.Delete(ctx, name))
		problems := must(h.archive.Verify(ctx, Range{seq, seq}, func(Report) {})).Problems
		require.Equal(t, len(problems) > 0, len(must(h.archive.Audit(ctx, h.head, Share{}))) > 0, name)
		require.NoError(t, h.store.Put(ctx, name, data))
	}
}
