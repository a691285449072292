package replay

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/xslices"
)

func TestOnlyThePartitionsThatChangeStayOpen(t *testing.T) {
	s := newSource(t)
	s.maxOpen = 4
	var shards []*shard
	for i := range 20 {
		shards = append(shards, s.create(fmt.Sprint("t", i), plain))
		s.publish(shards[i], 1, 10)
	}
	f := s.follower(storefs.NewMem())
	f.cfg.OnProgress = func(Progress) {
		require.LessOrEqual(t, xslices.Count(f.partitions(), func(g *group) bool { return g.partition != nil }), s.maxOpen)
	}
	f.reach(s.cut())
	busy := f.groups[shards[0].next.Shard]
	s.publish(shards[0], 1, 10)
	require.NoError(t, f.Advance(t.Context(), s.cut(), one))
	machine := busy.partition
	for _, other := range shards[1:] {
		s.publish(shards[0], 1, 10)
		s.publish(other, 1, 10)
		require.NoError(t, f.Advance(t.Context(), s.cut(), one))
		require.Same(t, machine, busy.partition)
	}
	f.reach(s.seq())

	f.cfg.Total.Replicas, f.image = 19, nil
	require.ErrorIs(t, f.Advance(t.Context(), s.seq(), one), ErrTooLarge)
}
