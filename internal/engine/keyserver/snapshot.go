package keyserver

import (
	"maps"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/keysnapshot"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const maxSnapshotAge = time.Hour

// readSnapshot is read, but answers a list from the snapshot that it names. If the stream does not have that snapshot,
// the current view becomes it, and the client can tell from the revision whether the partition has changed.
func (s *Stream) readSnapshot(current *keyindex.View, r *request) (rows int, err error) {
	if r.Op != wire.KeyList || r.Snapshot == 0 {
		return s.read(current, r)
	}
	snapshot, held := s.snapshots[r.Snapshot], false
	if r.Release {
		s.begin(current, r)
	} else {
		held, err = snapshot.View(func(v *keyindex.View) (err error) {
			rows, err = s.read(v, r)
			return err
		})
		if !held {
			rows, err = s.read(current, r)
		}
	}
	s.response.Snapshots = true
	switch {
	case s.response.Code == protocol.CodeOverloaded && !r.Release: // the client asks for this page again
	case err != nil || !s.response.More:
		snapshot.Release()
		delete(s.snapshots, r.Snapshot)
	case !held:
		s.hold(r.Snapshot, current)
	}
	return rows, err
}

// hold keeps a view for the later pages of a list. It forgets expired snapshots, so the pool's bound holds for the map.
func (s *Stream) hold(id uint64, v *keyindex.View) {
	if s.snapshots == nil {
		s.snapshots = map[uint64]*keysnapshot.Snapshot{}
	}
	maps.DeleteFunc(s.snapshots, func(_ uint64, old *keysnapshot.Snapshot) bool { return old.Released() })
	s.snapshots[id] = s.m.snapshots.Hold(s.client.Account, v)
}
