package salvage

import (
	"errors"
	"fmt"
	"iter"
	"path/filepath"

	"github.com/trunkline/trunkline/broker/internal/backup/replay"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/keystore"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Replica is one copy of a partition.
type Replica struct {
	Dir       string
	Partition protocol.Partition

	warn          func(error)
	log           *raftnode.ReplicaLog // nil if there is none that fits
	checkpoint    *state.State         // nil if checkpointErr says why
	checkpointErr error
	newest        func() *state.State // replayNewest, called once
	complete      bool                // the checkpoint covers everything, so no Raft log is needed
	fork          *replay.Fork        // nil unless only the unreplicated tail is read

	subscriptions  []meta.Subscription
	queueRetention bool
	losses         []string
}

// Result says what a replica should have held. Offsets from Start to End that Read did not pass on are lost.
type Result struct {
	Start, End protocol.Offset
	Skipped    protocol.Gaps
	// Compacted says that the partition is compacted, which its files show even if the metadata is lost.
	Compacted bool
	// EndKnown says that the Raft log was read to its end, so that the replica had no record from End on.
	EndKnown bool
	// Uncommitted is how many of the newest records no Raft log marks as committed. The mark is not synced, so after a power cut
	// they may have been acknowledged all the same.
	Uncommitted uint64
	// Cursors has the position of each subscription. It is nil if neither the checkpoint nor the Raft log tells.
	Cursors map[string]protocol.Offset
	Epoch   protocol.Epoch // the newest that is known
	// Policies and Snapshots describe the shared subscriptions, as wire.ImportQueue does. A policy may lack a cursor.
	Policies  map[string]wire.Policy
	Snapshots map[string][]byte
	// Losses describes what is missing or uncertain, other than offsets that Read did not pass on.
	Losses []string
}

// batches yields checked batches by rising offset.
type batches = iter.Seq2[batch.Header, []byte]

// Start returns the offset below which records were deleted, or are in the archive. The first batch may begin earlier.
func (r *Replica) Start() (start protocol.Offset) {
	if st := r.newest(); st != nil && !st.Keys.IsBucket() {
		start = st.First()
	}
	if r.fork != nil {
		return max(start, r.fork.Stable)
	}
	return start
}

// Exceeds reports whether the replica is known to be newer than one that ends with the given epoch and offset.
func (r *Replica) Exceeds(epoch protocol.Epoch, end protocol.Offset) bool {
	st := r.newest()
	return st != nil && (st.Epoch > epoch || st.Epoch == epoch && st.Next > end)
}

// warnOfOverlap says which records of an unreplicated tail the active site may have too.
func (r *Replica) warnOfOverlap() {
	if f := r.fork; f.Next == 0 {
		r.warn(fmt.Errorf("partition %d is exported whole, because it was empty at the fork, or the fork is not known", r.Partition))
	} else if f.Stable < f.Next {
		r.warn(fmt.Errorf("partition %d had an open transaction at the fork, so the active site may have offsets %d to %d too",
			r.Partition, f.Stable, f.Next-1))
	}
}

// Read passes add every intact batch once, by rising offset. It can be called once, and fails only if add does. The batches
// that come from a key index are sparse, and those of Kafka producers are converted to version 1. A sparse batch without
// records replaces each one of a transaction that is aborted or still open.
func (r *Replica) Read(add func(*batch.Header, []byte) error) (Result, error) {
	res := Result{EndKnown: r.complete}
	st := r.checkpoint
	if st != nil {
		res.Start, res.End = st.Start, st.Next
	}
	whole := r.log != nil && r.log.Has(1)
	if st == nil && !whole {
		r.warn(fmt.Errorf("the checkpoint is not readable: %w", r.checkpointErr))
	}
	all, logs := r.segments(&res, st == nil && !whole)
	keys := r.openKeys()
	if keys != nil {
		defer keys.Close() //nolint:errcheck // it is read-only
	}
	compacted := r.isCompacted()
	outcomes := r.outcomes()
	logStart := res.Start
	if res.Start = max(res.Start, r.Start()); compacted { // the segments still have what was deleted since the checkpoint
		res.Start = r.Start()
	}
	res.End = max(res.End, res.Start)
	var fresh *state.State
	if whole { // such a log also has the records that are damaged below the checkpoint
		fresh = fsm.EmptyState()
		all = merge(r.replay(fresh, nil, &res), all)
	}
	if st != nil && r.log != nil && (keys != nil || !st.DecidesByStore()) {
		all = merge(r.replay(st, keys, &res), all)
	} else if fresh != nil {
		st = fresh
	}
	all = withTails(all, logs, st, &res)
	if keys != nil && compacted {
		all = r.withKeys(all, logStart)
	}
	for h, b := range r.withoutAborted(all, outcomes) {
		if h.Next() <= res.Start {
			continue
		}
		res.End = max(res.End, h.Next())
		if h.Kafka {
			native, err := batch.AppendNative(nil, b)
			if err != nil {
				r.warn(fmt.Errorf("the batch at offset %d is not readable: %w", h.BaseOffset, err))
				continue
			}
			h, _ = batch.ParseHeader(native) // it was just built
			b = native
		}
		if err := add(&h, b); err != nil {
			return res, err
		}
	}
	if res.Compacted = compacted; st != nil {
		res.Compacted = st.Keys.Compacted && st.Keys.Mode != keyindex.Paused
		r.loseIntents(st)
		res.Epoch, res.Skipped = st.Epoch, st.Gaps()
	}
	if r.fork == nil {
		r.readSubscriptions(st, &res)
	} else {
		r.warnOfOverlap()
	}
	res.Losses = r.losses
	return res, nil
}

// segments returns the batches in the segments of all generations. With setStart the oldest segment says where the partition starts.
func (r *Replica) segments(res *Result, setStart bool) (all batches, logs []*seglog.Salvage) {
	dirs, err := fsm.LogDirs(storefs.OS, filepath.Join(r.Dir, "data"))
	if err != nil {
		r.warn(err)
	}
	all = func(func(batch.Header, []byte) bool) {}
	synced := res.End
	for _, dir := range dirs {
		log := seglog.NewSalvage(storefs.OS, dir, r.warn)
		oldest, newest, ok := log.Bounds()
		if ok && setStart {
			res.Start, setStart = oldest, false
		}
		res.End, all = max(res.End, newest), merge(all, log.Batches(synced))
		logs = append(logs, log)
	}
	return all, logs
}

// withTails yields all, and then the linked batches that a crash has left behind the segments, unless the Raft log was replayed to its end.
func withTails(all batches, logs []*seglog.Salvage, replayed *state.State, res *Result) batches {
	return func(yield func(batch.Header, []byte) bool) {
		for h, b := range all {
			if !yield(h, b) {
				return
			}
		}
		res.EndKnown = res.EndKnown && replayed != nil && replayed.Next >= res.End // an old copy of the journal ends before the segments do
		for i := 0; i < len(logs) && !res.EndKnown; i++ {
			for h, b := range logs[i].Tail(res.End) {
				if res.Uncommitted += uint64(h.Count); !yield(h, b) {
					return
				}
			}
		}
	}
}

// replay applies the Raft log to st and its key index, which is nil if it has none yet, and yields what that appends.
func (r *Replica) replay(st *state.State, keys *keystore.Store, res *Result) batches {
	return func(yield func(batch.Header, []byte) bool) {
		if keys == nil {
			keys = keystore.Empty()
			defer keys.Close() //nolint:errcheck // it is in memory
		}
		changes := keys.NewBatch()
		defer changes.Discard()
		var refused error
		var uncommitted uint64
		err := r.log.Commands(st.Applied, func(cmd []byte, committed bool) bool {
			var appended [][]byte
			appended, refused = fsm.Replay(st, changes, cmd)
			for _, b := range appended {
				h, _ := batch.ParseHeader(b) // Replay has checked it
				if !committed {
					uncommitted += uint64(h.Count)
				}
				if !yield(h, b) {
					return false
				}
			}
			return refused == nil
		})
		if err = errors.Join(err, refused); err != nil {
			r.warn(fmt.Errorf("the Raft log of %s is not readable to its end: %w", r.Dir, err))
		}
		res.EndKnown, res.Uncommitted = res.EndKnown || err == nil, max(res.Uncommitted, uncommitted)
	}
}

// merge yields the batches of both sources, and that of a where both have one.
func merge(a, b batches) batches {
	return func(yield func(batch.Header, []byte) bool) {
		pull, stop := iter.Pull2(b)
		defer stop()
		var next protocol.Offset
		emit := func(h batch.Header, bytes []byte) bool {
			if h.BaseOffset < next {
				return true
			}
			next = h.Next()
			return yield(h, bytes)
		}
		hb, bb, more := pull()
		for ha, ba := range a {
			for ; more && hb.BaseOffset < ha.BaseOffset; hb, bb, more = pull() {
				if !emit(hb, bb) {
					return
				}
			}
			if !emit(ha, ba) {
				return
			}
		}
		for more && emit(hb, bb) {
			hb, bb, more = pull()
		}
	}
}
