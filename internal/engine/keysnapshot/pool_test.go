package keysnapshot

import (
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

// countingStore counts its snapshots.
type countingStore struct {
	keyindex.Memory
	snapshots atomic.Int64
}

func (s *countingStore) Snapshot() keyindex.Snapshot                { s.snapshots.Add(1); return s }
func (s *countingStore) Release()                                   { s.snapshots.Add(-1) }
func (s *countingStore) View(read func(*keyindex.View) error) error { return read(nil) }

func newView(t *testing.T) (*countingStore, *keyindex.View) {
	store := &countingStore{}
	v, err := keyindex.NewView(store)
	require.NoError(t, err)
	return store, v
}

func TestNumberIsBoundedByAccountAndInTotal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := Pool{MaxAge: time.Hour}
		store, v := newView(t)
		for account := range MaxSnapshots / MaxPerAccount {
			for range MaxPerAccount {
				require.NotNil(t, p.Hold(strconv.Itoa(account), v))
			}
			require.Nil(t, p.Hold(strconv.Itoa(account), v))
		}
		require.Nil(t, p.Hold("late", v))
		time.Sleep(MaxIdle + time.Second)
		require.Zero(t, store.snapshots.Load())
		require.NotNil(t, p.Hold("0", v))
	})
}

func TestSnapshotInUseEndsAtMaxAgeButNotDuringARead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := Pool{MaxAge: time.Hour}
		store, v := newView(t)
		s := p.Hold("", v)
		for i := range 61 {
			held, err := s.View(func(*keyindex.View) error {
				time.Sleep(time.Minute + time.Millisecond)
				require.EqualValues(t, 1, store.snapshots.Load())
				return nil
			})
			require.NoError(t, err)
			require.Equal(t, i < 60, held)
		}
		s.Release()
		require.Zero(t, store.snapshots.Load())
	})
}
