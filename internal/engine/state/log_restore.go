package state

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/queuesnapshot"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// A restore copies a partition of Trunkline with its offsets. The partition is held from the first step until it is
// resumed. The hold is part of the replicated state, so no leader can see the records without it.

// maxRestoredGaps bounds what a restore adds to the state, and to the answers that list the gaps.
const maxRestoredGaps = 1000

// Held is [wire.ImportPhase.Held] for the partition.
func (s *State) Held() bool { return s.imported.Phase.Held() }

// applyRestore is [State.ApplyImport] for a step of a restore.
func (s *State) applyRestore(store keyindex.Store, o Op, leaderMs int64) (_ Result, batches []byte, _ error) {
	r, wellFormed := o.importStep()
	if !wellFormed || s.isLegacy() || !r.Action.Restores() || r.Action > wire.RestoreResume {
		return refusal(protocol.CodeInvalidRequest, importMalformed), nil, nil
	}
	if why := s.checkRestore(&r); why != 0 {
		return refusal(protocol.CodeInvalidRequest, why), nil, nil
	}
	im, k := &s.imported, s.beginKeyOperation(store, leaderMs)
	var refused Result
	switch {
	case r.Action == wire.RestoreBegin && im.Phase == wire.ImportNotBegun:
		im.Phase, im.source = wire.RestoreRunning, r.Source
		if !s.Keys.IsBucket() {
			s.trackMarkers()
		}
	case r.Action == wire.RestoreResume && im.Phase == wire.RestoreEnded:
		im.Phase = wire.ImportFinished
	case im.Phase != wire.RestoreRunning || r.From != s.Next: // a repeat, or the step of an importer that another has overtaken
	case r.Action == wire.RestoreAppend:
		refused = k.appendRestored(&r)
	case r.Action == wire.RestoreSkip:
		refused = k.skipTo(r.Start)
	case r.Action == wire.RestoreEnd:
		im.Phase = wire.RestoreEnded
	}
	if im.Phase == wire.RestoreRunning && r.Action != wire.RestoreResume {
		im.Next = s.Next
	}
	return cmp.Or(refused, im.result()), k.batches, k.err
}

// checkRestore returns why the partition cannot be a copy of the step's source, or 0.
func (s *State) checkRestore(r *wire.ImportLog) uint64 {
	im := &s.imported
	isUsed := s.Gaps().Count(0, s.Next) > 0 || len(s.transactions.open) > 0
	switch {
	case r.Action == wire.RestoreResume:
	case im.Phase == wire.ImportNotBegun && isUsed, im.Phase != wire.ImportNotBegun && im.source != r.Source:
		return restoreNotEmpty
	case im.Phase == wire.RestoreRunning && s.Next != im.Next:
		return restoreInterrupted
	}
	return 0
}

// appendRestored appends the batches of a step, or returns why it has appended none.
func (k *keyOperation) appendRestored(r *wire.ImportLog) Result {
	headers, ok := importedHeaders(r)
	if !ok {
		return refusal(protocol.CodeInvalidRequest, importMalformed)
	}
	writes, ok := k.restoredWrites(r.Batches, headers)
	switch {
	case !ok:
		return refusal(protocol.CodeInvalidRequest, importMalformed)
	case k.Keys.IsBucket() && !k.fits(slices.Concat(writes...), intentSize{}):
		return refusal(protocol.CodeLimitExceeded, keysFull)
	}
	for i := range headers {
		headers[i].AppendTime = k.leaderMs
	}
	k.batches = bytes.Clone(r.Batches)
	k.placeImported(k.batches, headers, r.Start)
	if !k.Keys.IsBucket() {
		k.fail(k.followLog(k.store, k.batches))
		k.setStart(SetStart(min(r.Start, k.Next)).payload)
		return Result{}
	}
	x := k.index()
	for i := range headers {
		x.Append(&headers[i], writes[i])
	}
	k.fail(x.Finish())
	return Result{}
}

// restoredWrites returns the writes of each batch if the partition is compacted, and whether its index can take them.
// The conditions of the original were decided there, and its leases have ended.
func (s *State) restoredWrites(batches []byte, headers []batch.Header) (all [][]keyindex.Write, ok bool) {
	if !s.Keys.Compacted {
		return nil, true
	}
	for _, h := range headers {
		b := batches[:h.Length]
		writes := keyindex.DecodeLog(b)
		if s.Keys.IsBucket() && slices.ContainsFunc(writes, isInvalidInBucket) || keyindex.DependOnIndex(writes) {
			return nil, false
		}
		all, batches = append(all, writes), batches[h.Length:]
	}
	return all, true
}

func isInvalidInBucket(w keyindex.Write) bool {
	_, err := keyindex.NewWrite(w.Record)
	return err != nil
}

// skipTo makes the partition continue at an offset, or returns why it cannot. Unlike that of a recovery, the gap begins
// no new epoch.
func (k *keyOperation) skipTo(to protocol.Offset) Result {
	r := &k.recoveries
	if to <= k.Next || to > maxImportedOffset || len(r.gaps) >= maxRestoredGaps {
		return refusal(protocol.CodeInvalidRequest, importMalformed)
	}
	gap := protocol.Gap{From: k.Next, To: to, LastEpoch: k.Epoch, Epoch: k.Epoch, TimeMs: uint64(k.leaderMs)}
	r.gaps = append(slices.Clip(r.gaps), gap)
	k.cursors.skipGap(gap, 1)
	for k.Next < to {
		h := batch.Header{Count: uint32(min(to-k.Next, math.MaxUint32))}
		k.place(&h, k.leaderMs)
		k.batches = batch.AppendEmpty(k.batches, &h)
	}
	if k.Keys.IsBucket() {
		k.Keys.Next = k.Next
		k.fail(k.index().Finish())
	}
	k.fail(k.followLog(k.store, k.batches))
	return Result{}
}

// replacesQueue reports whether a snapshot takes the place of a queue. One that existed before its records were
// restored has delivered none of them. After the restore, the operator may have changed it, and a repeat must keep that.
func (s *State) replacesQueue(q *Queue, snapshot *queuesnapshot.Snapshot) bool {
	return s.imported.Phase == wire.RestoreRunning || s.Held() && q.countRevived(snapshot) > 0
}
