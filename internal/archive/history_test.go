package archive

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
)

// contents are the commands that each group has applied.
type contents map[uint64][]Entry

// history writes a random archive, and remembers what each cut must restore.
type history struct {
	*testing.T
	random    *rand.Rand
	store     *objectstoretest.Memory
	archive   *Archive
	head      *State
	want      map[uint64]contents
	uploading map[uint64]*Base
	shards    uint64
}

func newHistory(t *testing.T, seed uint64) *history {
	h := &history{T: t, random: rand.New(rand.NewPCG(seed, 0)), store: &objectstoretest.Memory{}, want: map[uint64]contents{1: {}}, uploading: map[uint64]*Base{}}
	var key *Key
	if seed%2 == 1 {
		key = must(ParseKey([]byte(strings.Repeat("k", 32))))
	}
	h.archive = New(h.store, key)
	h.head = must(h.archive.Append(t.Context(), nil, Cut{TimeMs: 1000, Timeline: &Timeline{Cluster: "c", Site: "a"}}))
	return h
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (h *history) oneIn(n int) bool { return h.random.IntN(n) == 0 }

// cut publishes a cut in which groups appear, change, get bases and disappear.
func (h *history) cut(oldest uint64) {
	seq := h.head.Cut.Seq + 1
	now, c := maps.Clone(h.want[seq-1]), Cut{TimeMs: int64(seq) * 1000, Oldest: oldest}
	if len(now) < 3 {
		h.shards++
		now[h.shards] = nil
	}
	w := h.archive.NewCommandWriter(seq)
	for _, shard := range slices.Sorted(maps.Keys(now)) {
		old, known := h.head.Groups[shard]
		switch {
		case !known:
		case h.oneIn(100):
			c.Removed = append(c.Removed, shard)
			delete(now, shard)
			if b := h.uploading[shard]; b != nil { // nothing will refer to it
				require.NoError(h, h.store.Delete(h.Context(), b.Manifest.Object))
			}
			delete(h.uploading, shard)
			continue
		case h.uploading[shard] == nil && h.oneIn(10):
			h.uploading[shard] = h.base(old, now[shard])
		case h.oneIn(2):
			continue
		}
		e := Entry{Index: old.Index + 1, Cmd: fmt.Appendf(nil, "secret %d", seq)}
		now[shard] = append(slices.Clip(now[shard]), e)
		g := Group{Shard: shard, After: old.Index, Position: Position{Index: e.Index}}
		g.Commands = []Ref{must(w.Add(h.Context(), AppendEntry(nil, e.Index, e.Cmd)))}
		if h.oneIn(5) {
			g.Base = h.uploading[shard]
			delete(h.uploading, shard)
		}
		c.Groups = append(c.Groups, g)
	}
	for _, b := range h.uploading {
		if c.Uploading == 0 || b.Begun < c.Uploading {
			c.Uploading = b.Begun + 1
		}
	}
	require.NoError(h, w.Flush(h.Context()))
	h.head, h.want[seq] = must(h.archive.Append(h.Context(), h.head, c)), now
}

// base reuses the parts of the previous one.
func (h *history) base(g Group, entries []Entry) *Base {
	var parts []Part
	var block []byte
	if g.Base != nil {
		parts = must(h.archive.Parts(h.Context(), g.Base))
	}
	for _, e := range entries {
		if g.Base == nil || e.Index > g.Base.Index {
			block = AppendEntry(block, e.Index, e.Cmd)
		}
	}
	w := h.archive.NewBaseWriter(h.head.Cut.Seq)
	manifest := must(w.AddParts(h.Context(), append(parts, Part{Ref: must(w.Add(h.Context(), block))})))
	require.NoError(h, w.Flush(h.Context()))
	return &Base{Index: g.Index, Begun: h.head.Cut.Seq, Manifest: manifest}
}

func (h *history) promote(parent uint64) {
	c := must(NewTimeline(h.head, must(h.archive.State(h.Context(), parent)), Timeline{Site: "b", TimeMs: h.head.Cut.TimeMs + 1000}))
	require.NoError(h, h.archive.Publish(h.Context(), c))
	h.head, h.want[c.Seq] = h.head.Next(c), contents{}
	for shard, entries := range h.want[parent] {
		h.want[c.Seq][shard] = append(slices.Clip(entries), Entry{c.Timeline.FirstIndex(), []byte(c.Timeline.ID)})
	}
	clear(h.uploading)
}

func (h *history) prune(keep time.Duration) {
	h.cut(must(h.archive.Horizon(h.Context(), h.head.Cut, h.head.Cut.Time().Add(-keep))))
	require.NoError(h, h.archive.Prune(h.Context(), h.head.Cut.Oldest))
}

func (h *history) restore(seq uint64) contents {
	s, got := must(h.archive.State(h.Context(), seq)), contents{}
	apply := func(shard uint64, entries ...Entry) {
		for _, e := range entries {
			if n := len(got[shard]); n == 0 || e.Index > got[shard][n-1].Index {
				got[shard] = append(got[shard], e)
			}
		}
	}
	read := func(shard uint64, refs ...Ref) {
		for _, block := range must(h.archive.ReadBlocks(h.Context(), refs...)) {
			apply(shard, must(Entries(block))...)
		}
	}
	for shard, g := range s.Groups {
		if g.Base != nil {
			for _, p := range must(h.archive.Parts(h.Context(), g.Base)) {
				read(shard, p.Ref)
			}
		}
	}
	for c, err := range h.archive.Replay(h.Context(), s.FirstNeeded(), seq) {
		require.NoError(h, err)
		for _, g := range c.Groups {
			if since := s.Groups[g.Shard].Since; since == 0 || c.Seq < since {
				continue
			}
			if read(g.Shard, g.Commands...); c.Timeline != nil {
				apply(g.Shard, Entry{c.Timeline.FirstIndex(), []byte(c.Timeline.ID)})
			}
		}
	}
	return got
}

func (h *history) problems() (objects []string) {
	for _, p := range must(h.archive.Verify(h.Context(), Range{h.head.Cut.Oldest, h.head.Cut.Seq}, func(Report) {})).Problems {
		objects = append(objects, p.Object)
	}
	return objects
}
