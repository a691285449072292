package objectstoretest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/objectstore"
)

// Contract checks that an empty store does what [objectstore.Store] promises, with the given number of races.
func Contract(t *testing.T, s objectstore.Store, races int) {
	ctx := t.Context()
	get := func(name string, offset, length int64) string {
		data, err := s.Get(ctx, name, offset, length)
		require.NoError(t, err)
		return string(data)
	}
	list := func(after string, limit int) []string {
		names, err := s.List(ctx, "d/", after, limit)
		require.NoError(t, err)
		return names
	}
	require.Empty(t, list("", 2))
	names := []string{"d/1/1", "d/1/2", "d/2/1", "d/3/1", "d/3/2"}
	for _, name := range append([]string{"e/1"}, names...) {
		require.NoError(t, s.Create(ctx, name, []byte("old")))
		require.NoError(t, s.Put(ctx, name, []byte(name)))
		require.ErrorIs(t, s.Create(ctx, name, []byte("new")), objectstore.ErrExists)
	}
	require.Equal(t, []string{"e/1", "e", "/1", ""}, []string{get("e/1", 0, 0), get("e/1", 0, 1), get("e/1", 1, 9), get("e/1", 5, 1)})
	require.Equal(t, names[:2], list("", 2))
	require.Equal(t, names[1:4], list(names[0], 3))
	for range 2 {
		require.NoError(t, s.Delete(ctx, names[2]))
	}
	_, err := s.Get(ctx, names[2], 0, 0)
	require.ErrorIs(t, err, objectstore.ErrNotFound)
	require.Equal(t, names[3:], list(names[1], 2))
	require.Equal(t, names[3:], list(names[2], 9))

	for race := range races {
		name, winners := fmt.Sprint("race/", race), make(chan string, 8)
		var writers sync.WaitGroup
		for writer := range cap(winners) {
			writers.Go(func() {
				if text := fmt.Sprint(writer); s.Create(ctx, name, []byte(text)) == nil {
					winners <- text
				}
			})
		}
		writers.Wait()
		require.Len(t, winners, 1, "writers that created %s", name)
		require.Equal(t, <-winners, get(name, 0, 0))
	}
}
