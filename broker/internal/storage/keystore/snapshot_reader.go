package keystore

import "github.com/trunkline/trunkline/internal/engine/keyindex"

// snapshotReader is the reader of a snapshot's view.
type snapshotReader struct {
	tableView
	snapshot *Snapshot
}

// Snapshot implements keyindex.Snapshotter.
func (r snapshotReader) Snapshot() keyindex.Snapshot {
	r.snapshot.s.mu.Lock()
	defer r.snapshot.s.mu.Unlock()
	r.snapshot.refs++
	return r.snapshot
}
