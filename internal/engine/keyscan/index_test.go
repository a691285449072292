package keyscan

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestMatchingKeysHaveTheHashOfTheirFilter(t *testing.T) {
	texts := [][]byte{{}}
	for i := 0; len(texts[i]) < 5; i++ {
		for _, c := range []byte("a/+#") {
			texts = append(texts, append(slices.Clone(texts[i]), c))
		}
	}
	for _, kind := range []wire.FilterKind{wire.FilterExact, wire.FilterPrefix, wire.FilterPattern} {
		for _, text := range texts {
			f := wire.KeyFilter{Kind: kind, Text: text}
			if keyfilter.Validate(f) != nil {
				continue
			}
			scanner := NewScanner(nil, []wire.KeyFilter{f})
			for s, hashes := range newQuery(scanner.filters) {
				for _, key := range texts {
					if hash, ok := s.hash(key); scanner.Matches(&batch.Record{Key: key}) && (!ok || hash != hashes[0]) {
						t.Fatalf("the index would hide the key %q from the filter %q of kind %d", key, text, kind)
					}
				}
			}
		}
	}
}

func TestSegmentsMergeInAnyOrder(t *testing.T) {
	const parts, size, hashes = 40, 5000, 50
	x := NewIndex(nil, nil)
	table := x.table(tableID{})
	for _, part := range rand.New(rand.NewPCG(1, 1)).Perm(parts) {
		var p postings
		for hash := range uint64(hashes) {
			for distance := hash; distance < size; distance += hashes {
				p = p.append(hash<<32 | distance)
			}
		}
		require.NoError(t, x.insert(table, protocol.Offset(part*size), protocol.Offset(part*size+size), p))
	}
	require.Less(t, len(table.segments), parts/4)
	var want, got []protocol.Offset
	for o := protocol.Offset(0); o < parts*size; o += hashes {
		want = append(want, o, o+7, o+hashes-1)
	}
	l := &lookup{query: query{{}: {0, 7, hashes - 1}}, until: parts * size, limit: 100}
	for plan := (Plan{}); plan.Next < l.until; plan.Offsets = nil {
		require.True(t, x.search(l, &plan))
		require.LessOrEqual(t, len(plan.Offsets), l.limit)
		got = append(got, plan.Offsets...)
	}
	require.Equal(t, want, got)
}
