package journal

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// The longer logs leave the entries in spare and recycled files too.
func TestCompactedEntriesAreErased(t *testing.T) {
	for _, rounds := range []uint64{1, 7, 60} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			var crashes []*storefs.Mem
			mem, rng, crashing := newMem(t), rand.New(rand.NewPCG(rounds, 1)), false
			j := open(t, storefs.Faulty(mem, func(storefs.Op, string) error {
				mu.Lock()
				defer mu.Unlock()
				if crashing {
					crashes = append(crashes, mem.CrashClone(rng))
				}
				return nil
			}))
			stored := func() bool {
				return slices.ContainsFunc(storefs.Glob(mem, testDir, "*/*"), func(name string) bool {
					b, _ := storefs.ReadFile(mem, name, 1<<20)
					return bytes.Contains(b, []byte(".77>"))
				})
			}
			other, last := entries(1, 3, 1, 100), entries(rounds+1, rounds+1, 78, 100)
			save(t, j, update(2, other))
			for i := uint64(1); i < rounds; i++ {
				save(t, j, update(1, entries(i, i, 77, 3000)))
				require.NoError(t, j.RemoveEntriesTo(1, 1, i/25*24))
				synctest.Wait()
			}
			save(t, j, update(1, append(entries(rounds, rounds, 77, 100), last...)))
			require.True(t, stored())

			mu.Lock()
			crashing = true
			mu.Unlock()
			j.EraseCompacted(1, 1)
			require.NoError(t, j.RemoveEntriesTo(1, 1, rounds))
			time.Sleep(j.opts.EraseAfter + time.Second)
			require.False(t, stored(), "after %d rounds", rounds)
			require.NoError(t, j.Close())
			for _, disk := range crashes {
				j := open(t, disk)
				wantLog(t, j, 2, other)
				wantLog(t, j, 1, last)
				require.NoError(t, j.Close())
			}
		})
	}
}
