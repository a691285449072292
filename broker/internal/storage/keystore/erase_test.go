package keystore

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// holdsFirstValue reports whether a file has the beginning of the first value that a writer puts.
func holdsFirstValue(mem *storefs.Mem) bool {
	value := make([]byte, 16)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	return slices.ContainsFunc(storefs.Glob(mem, testDir, "*"), func(name string) bool {
		b, _ := storefs.ReadFile(mem, name, 1<<30)
		return bytes.Contains(b, value)
	})
}

func TestDeletedValueIsErased(t *testing.T) {
	for _, size := range []int{20, 1000, 2 * separateBytes} {
		for _, obstacle := range []string{"none", "restart", "readers"} {
			synctest.Test(t, func(t *testing.T) {
				mem := storefs.NewMem()
				cfg := Config{FS: mem, Dir: testDir, Shared: NewShared(Options{EraseAfter: time.Minute})}
				w := newWriter(t, cfg)
				require.NoError(t, errors.Join(w.put(0, 20, size), w.checkpoint()))
				require.True(t, holdsFirstValue(mem))
				reader, err := w.Snapshot()
				require.NoError(t, errors.Join(err, w.put(0, 1, 0)))
				if obstacle == "readers" { // one keeps the value in the last level, and another never finishes
					require.NoError(t, w.compactTables(w.db))
					time.Sleep(90 * time.Second)
					_, err = w.Snapshot()
				}
				if reader.Release(); obstacle == "restart" {
					w.reclaim()
					require.NoError(t, errors.Join(w.checkpoint(), w.Close()))
					w.Store, err = Open(cfg, uint64(w.summary.Next))
				}
				require.NoError(t, errors.Join(err, w.checkpoint()))
				defer w.Close()
				if time.Sleep(2 * time.Minute); w.CheckpointDue() {
					require.NoError(t, w.checkpoint())
				}
				require.False(t, holdsFirstValue(mem), "%d bytes, obstacle: %s", size, obstacle)
				require.Zero(t, w.garbage.Load())
				require.NoError(t, errors.Join(w.View(verify), w.Scrub(func(int) error { return nil })))
			})
		}
	}
}

// The second deletion is compacted while a reader still needs its values.
func TestOverlappingReadersDoNotPreventAReclaim(t *testing.T) {
	for _, size := range []int{1000, 2 * separateBytes} {
		synctest.Test(t, func(t *testing.T) {
			mem, keys := storefs.NewMem(), 4<<20/size
			w := newWriter(t, Config{FS: mem, Dir: testDir, Shared: NewShared(Options{EraseAfter: time.Hour})})
			require.NoError(t, errors.Join(w.put(0, keys, size), w.checkpoint()))
			reader, err := w.Snapshot()
			require.NoError(t, errors.Join(err, w.put(1, keys/2, 0)))
			for round := range 5 {
				time.Sleep(time.Minute)
				next, err := w.Snapshot()
				if require.NoError(t, err); round == 0 {
					require.NoError(t, w.put(keys/2, keys, 0))
				}
				require.NoError(t, errors.Join(reader.View(verify), w.put(0, 1, 1)))
				reader.Release()
				reader = next
			}
			require.NoError(t, w.checkpoint())
			require.Less(t, diskBytes(t, mem), int64(1<<20), "values of %d bytes", size)
		})
	}
}
