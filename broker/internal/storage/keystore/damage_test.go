package keystore

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/testsize"
)

// damagedCopies yields descriptions and damaged versions of a file; nil stands for a deleted file. The flips are closer
// together towards the end, where tables and blob files have their metadata.
func damagedCopies(intact []byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		more := yield("deleted", nil) && yield("zeroed", make([]byte, len(intact)))
		for _, size := range []int{0, 10, len(intact) / 2, len(intact) - 1} {
			more = more && yield(fmt.Sprint("truncated to ", size), intact[:size])
		}
		density := testsize.Pick(50, 1)
		for back := 1; more && back <= len(intact); back += 1 + back/density {
			flipped := bytes.Clone(intact)
			flipped[len(intact)-back] ^= 1 << (back % 8)
			more = yield(fmt.Sprint("flipped at ", len(intact)-back), flipped)
		}
	}
}

// lookUp returns a checksum of the values of the first keys.
func lookUp(s *Store, keys int) (sum uint32, err error) {
	err = s.View(func(v *keyindex.View) error {
		for n := range keys {
			e, err := v.Entry(keyOf(n))
			if err != nil || e == nil {
				return err
			}
			value, err := v.Value(e)
			if err != nil {
				return err
			}
			sum = crc32.Update(sum, castagnoli, value)
		}
		return nil
	})
	return sum, err
}

// TestDamageIsFoundOrHarmless damages each file of an open store. A scrub must find all damage, and every other use
// must either report it or give the right answer.
func TestDamageIsFoundOrHarmless(t *testing.T) {
	const kept, keys = 22, 26
	mem := storefs.NewMem()
	w := newWriter(t, Config{FS: mem, Dir: testDir})
	require.NoError(t, errors.Join(w.put(0, 20, 50), w.put(20, keys, separateBytes), w.checkpoint()))
	want, err := lookUp(w.Store, kept)
	require.NoError(t, errors.Join(err, w.Close()))
	uses := map[string]func(*Store) error{
		"lookup": func(*Store) error { return nil },
		"scan":   func(s *Store) error { return s.View(verify) },
		"scrub":  func(s *Store) error { return s.Scrub(func(int) error { return nil }) },
		"compaction": func(s *Store) error {
			err := (&writer{Store: s, summary: w.summary}).put(kept, keys, 0)
			s.reclaim()
			return errors.Join(err, s.Checkpoint(keys+1))
		},
	}
	files, err := mem.ReadDir(testDir)
	require.NoError(t, err)
	require.Len(t, files, 3, "a table, a blob file and a manifest")
	for _, file := range files {
		path := filepath.Join(testDir, file.Name())
		intact, err := storefs.ReadFile(mem, path, 1<<20)
		require.NoError(t, err)
		for how, damaged := range damagedCopies(intact) {
			for name, use := range uses {
				fsys, what := mem.Clone(), fmt.Sprintf("%s with %s %s", name, path, how)
				s, err := Open(Config{FS: fsys, Dir: testDir}, keys)
				require.NoError(t, errors.Join(err, fsys.Remove(path)))
				if damaged != nil {
					require.NoError(t, storefs.WriteFileAtomic(fsys, path, damaged))
				}
				var got uint32
				if err = use(s); err == nil && name != "scrub" {
					got, err = lookUp(s, kept)
				}
				if err != nil || got != want {
					require.ErrorIs(t, err, keyindex.ErrDamaged, what)
					require.ErrorIs(t, s.Err(), keyindex.ErrDamaged, what)
				}
				require.NoError(t, s.Close(), what)
			}
		}
	}
}
