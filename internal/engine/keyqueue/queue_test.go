package keyqueue

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
)

func conflict(a, b *ticket) bool {
	for key, write := range a.keys {
		if other, shared := b.keys[key]; a != b && shared && (write || other) {
			return true
		}
	}
	return false
}

func TestTicketsExcludeEachOtherAndWaitOnlyForAReason(t *testing.T) {
	var q Queue
	var live []*ticket
	random := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		if i := random.IntN(16); i < len(live) {
			q.release(live[i])
			live = slices.Delete(live, i, i+1)
		} else {
			keys := state.KeySet{1 + random.Uint64N(6): random.IntN(3) == 0, 1 + random.Uint64N(6): false}
			if random.IntN(30) == 0 {
				keys = nil
			}
			added := q.enqueue(keys, time.UnixMilli(random.Int64N(10)))
			q.tryGrant(added)
			overtakes := slices.ContainsFunc(live, func(o *ticket) bool { return conflict(added, o) && compareTickets(o, added) < 0 })
			require.False(t, overtakes && wait.IsClosed(added.granted))
			live = append(live, added)
		}
		for _, a := range live {
			granted := wait.IsClosed(a.granted)
			require.Equal(t, !granted, slices.ContainsFunc(live, func(b *ticket) bool {
				return conflict(a, b) && (wait.IsClosed(b.granted) || !granted && compareTickets(b, a) < 0)
			}))
		}
	}
	for _, a := range live {
		q.release(a)
	}
	require.Nil(t, q.locks)
}
