package keystore

import (
	"reflect"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
)

// beforePublishing calls pause in every commit, after Pebble has applied the batch and before it makes it visible.
// Pebble has no hook there, so this replaces a private field.
func beforePublishing(db *pebble.DB, pause func()) {
	field := reflect.ValueOf(db).Elem().FieldByName("commit").Elem().FieldByName("env").FieldByName("apply")
	field = reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
	apply := reflect.ValueOf(field.Interface())
	field.Set(reflect.MakeFunc(field.Type(), func(args []reflect.Value) []reflect.Value {
		defer pause()
		return apply.Call(args)
	}))
}

func TestASnapshotDuringALargeCommitHasAllRows(t *testing.T) {
	w := newWriter(t, Config{FS: storefs.NewMem(), Dir: testDir})
	require.NoError(t, w.putThrough(0, 50, 1000))
	snapshots := make(chan *Snapshot, 1)
	takeSnapshot := func() {
		snapshot, _ := w.Snapshot() // it is nil after an error
		snapshots <- snapshot
	}
	beforePublishing(w.db, func() {
		await(t, func() bool { return w.db.Metrics().Flush.Count > 0 })
		if !w.mu.TryLock() {
			go takeSnapshot()
			return
		}
		w.mu.Unlock()
		takeSnapshot()
	})
	require.NoError(t, w.putThrough(0, 1500, 1000))

	snapshot := <-snapshots
	require.NotNil(t, snapshot)
	defer snapshot.Release()
	require.NoError(t, snapshot.View(func(v *keyindex.View) error {
		require.EqualValues(t, 1500, v.Keys)
		return verify(v)
	}))
}
