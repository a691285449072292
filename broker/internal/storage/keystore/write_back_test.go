package keystore

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/testsize"
)

// putThrough is put, and leaves nothing in the table.
func (w *writer) putThrough(first, end, size int) error {
	if err := w.put(first, end, size); err != nil {
		return err
	}
	return w.drainTable(w.db)
}

func randomRow(random *rand.Rand) []byte {
	return []byte{"ek"[random.IntN(2)], byte(random.IntN(40))}
}

// requireSameRows compares a get and a scan that may end early.
func requireSameRows(t *testing.T, random *rand.Rand, want, got keyindex.Reader) {
	from, to, limit := randomRow(random), randomRow(random), 1+random.IntN(50)
	read := func(r keyindex.Reader) (rows []string) {
		require.NoError(t, r.Scan(from, to, func(key, value []byte) bool {
			rows = append(rows, string(key)+string(value))
			return len(rows) < limit
		}))
		value, err := r.Get(from)
		require.NoError(t, err)
		return append(rows, string(value))
	}
	require.Equal(t, read(want), read(got))
}

// A row may be in the batch, the table and Pebble at once.
func TestLayersReadLikeOneStore(t *testing.T) {
	for seed := range testsize.Seeds(200, 20) {
		random := rand.New(rand.NewPCG(seed, 0))
		w := newWriter(t, Config{FS: storefs.NewMem(), Dir: testDir})
		b, model, committed := w.NewBatch(), &keyindex.Memory{}, &keyindex.Memory{}
		require.NoError(t, errors.Join(keyindex.Begin(b, &w.summary).Finish(), b.Commit()))
		snapshot, err := w.Snapshot()
		require.NoError(t, err)
		atSnapshot := committed
		for step := range 600 {
			key, value := randomRow(random), fmt.Append(nil, step)
			switch old, _ := model.Get(key); random.IntN(16) {
			case 0, 1, 2, 3, 4:
				err = errors.Join(b.Delete(key), model.Delete(key))
			case 5, 6:
				err, committed = b.Commit(), model.Clone()
			case 7:
				err, committed = errors.Join(b.Commit(), w.drainTable(w.db)), model.Clone()
			case 8:
				b.Discard()
				model = committed.Clone()
			case 9:
				snapshot.Release()
				snapshot, err = w.Snapshot()
				atSnapshot = committed
			default:
				set := b.Set
				if old == nil && step%4 != 0 {
					set = b.Insert
				}
				err = errors.Join(set(key, value), model.Set(key, value))
			}
			require.NoError(t, err)
			requireSameRows(t, random, model, b)
			requireSameRows(t, random, atSnapshot, snapshot.rows)
		}
		b.Discard()
		require.NoError(t, w.Close())
		require.Zero(t, w.shared.writeBack.Load())
	}
}

func TestOverwrittenRecordsNeverReachPebble(t *testing.T) {
	w := newWriter(t, Config{FS: storefs.NewMem(), Dir: testDir})
	for range 100 {
		require.NoError(t, w.put(0, 10, 1000))
	}
	require.Len(t, w.table.rows, 2*10+1, "two rows for each key, and the summary")
	require.Zero(t, w.garbage.Load())
	require.NoError(t, errors.Join(w.checkpoint(), w.View(verify)))
	require.Empty(t, w.table.rows)
}

func TestTablesShareOneLimit(t *testing.T) {
	shared := NewShared(Options{CacheBytes: 8 << 20})
	writers := []*writer{newSharingWriter(t, shared), newSharingWriter(t, shared), newSharingWriter(t, shared)}
	for first := 0; first < 3000; first += 30 {
		require.NoError(t, writers[first/1000].put(first, first+30, 1000))
		require.LessOrEqual(t, shared.writeBack.Load(), shared.writeBackLimit())
	}
}

func TestSnapshotsKeepNoTablesBeyondTheLimit(t *testing.T) {
	shared := NewShared(Options{CacheBytes: 8 << 20})
	w, kept := newSharingWriter(t, shared), map[*table]bool{}
	var snapshots []*Snapshot
	for round := range 20 {
		snapshot, err := w.Snapshot()
		require.NoError(t, err)
		snapshots, kept[snapshot.rows.t] = append(snapshots, snapshot), true
		for first := 0; first < 700; first += 50 {
			require.NoError(t, w.put(700*round+first, 700*round+first+50, 1000))
		}
	}
	var bytes int64
	for table := range kept {
		bytes += table.bytes
	}
	const commit = 100_000
	require.LessOrEqual(t, bytes, shared.writeBackLimit()+commit)
	for round, snapshot := range snapshots {
		require.NoError(t, snapshot.View(func(v *keyindex.View) error {
			require.EqualValues(t, 700*round, v.Keys)
			return nil
		}))
		snapshot.Release()
	}
	require.Equal(t, w.table.bytes, shared.writeBack.Load())
}
