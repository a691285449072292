package state

import (
	"cmp"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// maxReclaims bounds the sweeps that one write makes to find space. It separately bounds those that a write makes
// because the leader's sweeps lag.
const maxReclaims = 16

// keyOperation is one operation on a partition that may have a key index. Any of them may delete keys that have ended.
type keyOperation struct {
	*State
	store    keyindex.Store
	leaderMs int64

	batches []byte // stamped, and not yet in the log
	err     error  // from the store
}

// beginKeyOperation advances the clock of the key index, if there is one. The clock of a held partition stands still,
// so that no key ends.
func (s *State) beginKeyOperation(store keyindex.Store, leaderMs int64) *keyOperation {
	k := &keyOperation{State: s, store: store, leaderMs: leaderMs}
	if s.timed && s.Keys.Compacted && leaderMs > s.Keys.Clock && !s.Held() {
		s.Keys.Clock = leaderMs
		k.err = k.index().Finish()
	}
	return k
}

func (k *keyOperation) index() *keyindex.Index {
	x := keyindex.Begin(k.store, &k.Keys)
	x.KeepsExpiry = k.cursors.version >= VersionRelease05 && k.Keys.IsBucket()
	return x
}

func (k *keyOperation) fail(err error) { k.err = cmp.Or(k.err, err) }

// appendTombstones builds batches without a producer. They are not compressed, so all replicas build the same bytes.
func (k *keyOperation) appendTombstones(x *keyindex.Index, rest []keyindex.Write) {
	for len(rest) > 0 {
		var deleted []keyindex.Write
		deleted, rest = keyindex.SplitTombstones(rest)
		builder := batch.NewBuilder(batch.None)
		for i := range deleted {
			k.fail(builder.Add(deleted[i].Record))
		}
		b, err := builder.Build(nil, 0, 0, 0)
		k.fail(err)
		if k.err != nil {
			return
		}
		h := batch.Header{Length: uint32(len(b)), Count: uint32(len(deleted))}
		k.batches = k.appendStamped(k.batches, b, &h, k.leaderMs)
		k.noteCommitted(k.Next)
		x.Append(&h, deleted)
	}
}

// deleteEnded appends the tombstones of the keys that are about to be written but have ended, so that conditions fail
// and watchers learn of the end. If sweeps lag, it deletes as many other keys too, so writers cannot outrun them.
func (k *keyOperation) deleteEnded(x *keyindex.Index, writes []keyindex.Write) {
	for n, left := 0, len(writes); n < maxReclaims && left > 0; n++ {
		if !x.AnyDue() || !k.Keys.SweepsLag() {
			break
		}
		deleted := x.Reclaim()
		k.appendTombstones(x, deleted)
		left -= len(deleted)
	}
	if x.AnyDue() {
		deleted, _ := x.Ended(keysOf(writes))
		k.appendTombstones(x, deleted)
	}
}

func keysOf(writes []keyindex.Write) [][]byte {
	keys := make([][]byte, len(writes))
	for i := range writes {
		keys[i] = writes[i].Key
	}
	return keys
}

// fits reports whether writes fit into the partition beside the given intents.
func (k *keyOperation) fits(writes []keyindex.Write, beside intentSize) bool {
	future := k.Keys
	future.Keys, future.Bytes = future.Keys+beside.writes, future.Bytes+beside.bytes
	x := keyindex.Begin(k.store, &future)
	fits := x.Fits(&batch.Header{Epoch: k.Epoch, AppendTime: max(k.leaderMs, k.LastAppend)}, writes)
	k.fail(x.Err())
	return fits
}

// makeRoom deletes keys that have ended until writes fit. It returns 0 then, CodeLimitExceeded if the live keys leave
// no room, and CodeOverloaded if it has given up for now.
func (k *keyOperation) makeRoom(x *keyindex.Index, writes []keyindex.Write, beside intentSize) protocol.Code {
	for n := 0; !k.fits(writes, beside); n++ {
		switch {
		case !x.AnyDue():
			return protocol.CodeLimitExceeded
		case n == maxReclaims:
			return protocol.CodeOverloaded
		}
		k.appendTombstones(x, x.Reclaim())
	}
	return 0
}
