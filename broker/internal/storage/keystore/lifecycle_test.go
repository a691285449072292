package keystore

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/testsize"
)

// TestStoreSurvivesAnyOrderOfEvents mixes writes, checkpoints, idle periods and power cuts. Most steps write nothing,
// because a database that is reopened and left unchanged takes other paths through Pebble than a busy one.
func TestStoreSurvivesAnyOrderOfEvents(t *testing.T) {
	for seed := range testsize.Seeds(12, 2) {
		random, mem := rand.New(rand.NewPCG(seed, 0)), storefs.NewMem()
		shared := NewShared(Options{IdleAfter: -1})
		w := newWriter(t, Config{FS: mem, Dir: testDir, Shared: shared})
		require.NoError(t, errors.Join(w.put(0, 1, 10), w.checkpoint()))
		saved := w.summary
		for step := range 40 {
			var err error
			switch random.IntN(8) {
			case 0:
				first := random.IntN(20)
				err = w.put(first, first+5, []int{0, 10, 1000, 2 * separateBytes}[random.IntN(4)])
			case 1, 2:
				err, saved = w.checkpoint(), w.summary
			case 3:
				err = errors.Join(w.CloseIfIdle(), w.CloseIfIdle())
			case 4:
				mem = mem.CrashClone(nil)
				require.NoError(t, w.Close())
				w.Store, err = Open(Config{FS: mem, Dir: testDir, Shared: shared}, uint64(saved.Next))
				w.summary = saved
			case 5:
				w.reclaim()
			case 6:
				err = w.Scrub(func(int) error { return nil })
			case 7:
				err = w.View(func(v *keyindex.View) error {
					require.Equal(t, w.summary, v.Summary, "seed %d, step %d", seed, step)
					return verify(v)
				})
			}
			require.NoError(t, err, "seed %d, step %d", seed, step)
		}
		require.NoError(t, errors.Join(w.View(verify), w.Close()), "seed %d", seed)
	}
}
