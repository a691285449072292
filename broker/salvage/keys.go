package salvage

import (
	"cmp"
	"fmt"
	"math"
	"path/filepath"

	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// keysChunk is how much is read from a key index at once.
const keysChunk = 1 << 20

// isCompacted reports whether the checkpoint, or else a key index, shows that the partition is compacted.
func (r *Replica) isCompacted() bool {
	if r.checkpoint != nil {
		return r.checkpoint.Keys.Compacted
	}
	keys, _ := fsm.ReadKeys(storefs.OS, filepath.Join(r.Dir, "data"), nil) // openKeys reports the error.
	if keys == nil {
		return false
	}
	defer keys.Close() //nolint:errcheck // it is read-only
	compacted := false // A store may have only the partition's history.
	err := keys.View(func(v *keyindex.View) error { compacted = v.Compacted; return nil })
	return err == nil && compacted
}

// openKeys returns the replica's key index, or nil if it has none that is readable.
func (r *Replica) openKeys() *keystore.Store {
	keys, err := fsm.ReadKeys(storefs.OS, filepath.Join(r.Dir, "data"), r.checkpoint)
	if err != nil {
		r.warn(fmt.Errorf("the key index of %s is not readable: %w", r.Dir, err))
	}
	return keys
}

// withKeys yields the batches of a compacted partition from the start of its log on, and fills the offsets that they do
// not cover from its key index. Older batches are left out, since the tombstones of their keys may be gone.
func (r *Replica) withKeys(all batches, start protocol.Offset) batches {
	return func(yield func(batch.Header, []byte) bool) {
		var next protocol.Offset
		for h, b := range all {
			if h.Next() <= start {
				continue
			}
			if h.BaseOffset > next && !r.yieldKeys(next, h.BaseOffset, yield) || !yield(h, b) {
				return
			}
			next = h.Next()
		}
		r.yieldKeys(next, math.MaxUint64, yield)
	}
}

// yieldKeys yields what the key index has of a range of offsets, and reports whether yield wants more. After damage it
// tries again at growing distances. Each try opens the index, because damage is final for a store.
func (r *Replica) yieldKeys(from, until protocol.Offset, yield func(batch.Header, []byte) bool) bool {
	more := true
	for skip := protocol.Offset(1); from < until; from, skip = from+skip, 2*skip {
		keys := r.openKeys()
		if keys == nil {
			break
		}
		began, viewed := from, false
		err := keys.View(func(v *keyindex.View) (err error) {
			until, viewed = min(until, v.Next), true
			from, more, err = yieldView(v, from, until, yield)
			return err
		})
		_ = keys.Close() // it has written nothing
		if err == nil {
			break
		}
		if from > began || skip == 1 {
			r.warn(fmt.Errorf("the key index of %s is not readable at offset %d: %w", r.Dir, from, err))
			skip = 1
		}
		if !viewed {
			break
		}
	}
	return more
}

// yieldView returns the offset up to which it has yielded sparse batches, and whether yield wants more.
func yieldView(v *keyindex.View, from, until protocol.Offset, yield func(batch.Header, []byte) bool) (protocol.Offset, bool, error) {
	var w batch.SparseWriter
	var buf []byte
	for from < until {
		var failed error
		next := from
		w.Reset(buf[:0], from)
		err := v.Records(from, until, func(r *keyindex.Record) bool {
			if failed = r.AddTo(&w); failed == nil {
				next = r.Offset + 1
			}
			return failed == nil && w.Len() < keysChunk
		})
		if err = cmp.Or(err, failed); err == nil && w.Len() < keysChunk {
			next = until
		}
		buf = w.Finish(next)
		for rest := buf; len(rest) > 0; {
			h, _ := batch.ParseHeader(rest) // the writer has made it
			if !yield(h, rest[:h.Length]) {
				return from, false, nil
			}
			rest = rest[h.Length:]
		}
		if from = next; err != nil {
			return from, true, err
		}
	}
	return from, true, nil
}
