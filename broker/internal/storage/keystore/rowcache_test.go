package keystore

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

func TestCachedRowsFollowCommitsAndDiscards(t *testing.T) {
	shared, random := NewShared(Options{CacheBytes: 64 << 10}), rand.New(rand.NewPCG(1, 0))
	s, err := Create(Config{FS: storefs.NewMem(), Dir: "/keys", Shared: shared})
	require.NoError(t, err)
	b, hits := s.NewBatch(), 0
	committed, current := map[string][]byte{}, map[string][]byte{}
	for i := range 5000 {
		key := fmt.Sprint("k", random.IntN(20))
		if _, cached := s.recent.rows[key]; cached {
			hits++
		}
		value, err := b.Get([]byte(key))
		require.NoError(t, err)
		require.Equal(t, current[key], value)
		switch n := random.IntN(100); {
		case n < 2:
			b.Discard()
			current = maps.Clone(committed)
		case n < 6:
			require.NoError(t, errors.Join(b.Commit(), s.drainTable(s.db)))
			committed = maps.Clone(current)
		case n < 20:
			require.NoError(t, b.Commit())
			committed = maps.Clone(current)
		case n < 35:
			require.NoError(t, b.Delete([]byte(key)))
			delete(current, key)
		default:
			current[key] = bytes.Repeat([]byte{byte(i)}, n)
			require.NoError(t, b.Set([]byte(key), current[key]))
		}
		require.LessOrEqual(t, shared.rowCaches.Load(), shared.rowCacheLimit())
	}
	require.Greater(t, hits, 1000)
	require.NoError(t, b.Commit())
	require.NoError(t, s.Close())
	require.Zero(t, shared.rowCaches.Load())
}
