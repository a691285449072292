package state

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// maxImportedOffset leaves room for the gaps of later recoveries.
const maxImportedOffset = maxGapEnd / 2

// logImport is what a partition keeps of an import or a restore. The holes are only in the batches.
type logImport struct {
	wire.ImportPosition
	source uint64
}

// ImportLog takes one step of an import. Result: see [Result.ImportPosition].
func ImportLog(r *wire.ImportLog) Op {
	be, o := binary.BigEndian, Op{code: codeImportLog}
	if r.Action.Restores() { // only from level 10 on
		o.code = codeRestoreLog
	}
	b := be.AppendUint64(be.AppendUint64([]byte{byte(r.Action)}, r.Source), uint64(r.From))
	b = be.AppendUint32(be.AppendUint64(b, uint64(r.Start)), r.SourceEpoch)
	o.payload = append(b, r.Batches...)
	return o
}

func (o Op) importStep() (r wire.ImportLog, ok bool) {
	d := decoder{b: o.payload}
	r = wire.ImportLog{Action: wire.ImportAction(d.u8()), Source: d.u64(), From: d.offset(), Start: d.offset(), SourceEpoch: d.u32()}
	r.Batches = d.b[d.at:]
	return r, d.err == nil
}

// ImportsLog reports whether the operation is for [State.ApplyImport].
func (o Op) ImportsLog() bool { return o.code == codeImportLog || o.code == codeRestoreLog }

// MaxImportedBytes returns how much an [ImportLog] can add to the log.
func (o Op) MaxImportedBytes() int64 {
	r, _ := o.importStep()
	if r.Action != wire.RestoreSkip {
		return int64(len(o.payload))
	}
	batches := min(r.Start-min(r.From, r.Start), maxImportedOffset)/math.MaxUint32 + 1
	return int64(batches) * int64(len(batch.AppendEmpty(nil, &batch.Header{Count: 1})))
}

// ImportPosition returns the answer to an [ImportLog] that was not refused.
func (r Result) ImportPosition() *wire.ImportPosition {
	return &wire.ImportPosition{Next: protocol.Offset(r.A), Phase: wire.ImportPhase(r.B >> 32), SourceEpoch: uint32(r.B)}
}

// ImportPhase returns how far an import or a restore has come.
func (s *State) ImportPhase() wire.ImportPhase { return s.imported.Phase }

// Importing reports whether only an import or a restore may append or delete records.
func (s *State) Importing() bool { return s.imported.Phase == wire.ImportRunning || s.Held() }

// refusedWhileImporting has the code of a full partition, which fails a client's publish and makes a broker's output
// wait.
func (s *State) refusedWhileImporting() Result {
	if s.Held() {
		return refusal(protocol.CodeLimitExceeded, restoreHeld)
	}
	return refusal(protocol.CodeLimitExceeded, importRunning)
}

func (im *logImport) result() Result {
	return Result{A: uint64(im.Next), B: uint64(im.Phase)<<32 | uint64(im.SourceEpoch)}
}

// ApplyImport applies an [ImportLog]. It returns stamped batches, which the caller must append to the log. It uses the
// store only if the partition is compacted. An error comes from the store, and is final for the replica.
func (s *State) ApplyImport(store keyindex.Store, o Op, leaderMs int64) (_ Result, batches []byte, err error) {
	if o.code == codeRestoreLog {
		return s.applyRestore(store, o, leaderMs)
	}
	im := &s.imported
	r, wellFormed := o.importStep()
	switch why := s.checkImport(&r); {
	case !wellFormed || s.isLegacy() || r.Action > wire.ImportFinish:
		return refusal(protocol.CodeInvalidRequest, importMalformed), nil, nil
	case why != 0:
		return refusal(protocol.CodeInvalidRequest, why), nil, nil
	case r.Action == wire.ImportBegin && im.Phase == wire.ImportNotBegun:
		im.Phase, im.source = wire.ImportRunning, r.Source
		s.trackMarkers()
	case im.Phase != wire.ImportRunning || r.From != s.Next: // a repeat, or the request of an importer that another has overtaken
	case r.Action == wire.ImportFinish:
		im.Phase = wire.ImportFinished
	case r.Action == wire.ImportAppend:
		headers, ok := importedHeaders(&r)
		if !ok {
			return refusal(protocol.CodeInvalidRequest, importMalformed), nil, nil
		}
		batches = bytes.Clone(r.Batches)
		s.dateImported(headers, leaderMs)
		s.placeImported(batches, headers, r.Start)
		im.Next, im.SourceEpoch = s.Next, r.SourceEpoch
		err = s.followLog(store, batches)
		s.setStart(SetStart(min(r.Start, s.Next)).payload)
	}
	return im.result(), batches, err
}

// checkImport returns why the partition cannot be a copy of the request's source, or 0.
func (s *State) checkImport(r *wire.ImportLog) uint64 {
	switch im := &s.imported; {
	case im.Phase != wire.ImportNotBegun && im.source != r.Source:
		return importOtherSource
	case im.Phase == wire.ImportFinished:
	case len(s.Gaps()) > 0:
		return importRecovered
	case s.Next != im.Next || len(s.transactions.open) > 0 || s.Keys.IsBucket():
		return importNotEmpty
	}
	return 0
}

// importedHeaders returns the headers of a request's batches, and whether those are intact and adjacent.
func importedHeaders(r *wire.ImportLog) (headers []batch.Header, ok bool) {
	for next, rest := r.From, r.Batches; len(rest) > 0; {
		b, after, _ := batch.Split(rest) // Check refuses nil
		h, err := batch.Check(b, protocol.MaxBatchBytesLimit)
		if err != nil || !h.Imported() || !h.Foreign() && !r.Action.Restores() {
			return nil, false
		}
		if h.BaseOffset != next || h.Next() > maxImportedOffset {
			return nil, false
		}
		headers, next, rest = append(headers, h), h.Next(), after
	}
	return headers, true
}

// CheckImported decodes the records of a request, which the state machine does not do, and returns their number.
func CheckImported(r *wire.ImportLog) (records int, _ error) {
	for rest := r.Batches; len(rest) > 0; {
		b, after, err := batch.Split(rest)
		if err != nil {
			return 0, err
		}
		it, err := batch.Records(b, batch.ReadOptions{})
		if err != nil {
			return 0, err
		}
		for _, ok := it.Next(); ok; _, ok = it.Next() {
			records++
		}
		rest = after
		if it.Err() != nil {
			return 0, it.Err()
		}
	}
	return records, nil
}

// dateImported gives batches the times of their records as append times, so that retention continues where the
// source's was. A key index has its own clock, which must not go back.
func (s *State) dateImported(headers []batch.Header, leaderMs int64) {
	ms := cmp.Or(s.LastAppend, leaderMs)
	for i := len(headers) - 1; i >= 0; i-- { // a hole is as old as the records after it
		switch h := &headers[i]; {
		case s.Keys.Compacted || !h.Empty() && h.MaxTimestamp <= 0:
			ms = leaderMs
		case !h.Empty():
			ms = min(h.MaxTimestamp, leaderMs)
		case i > 0 && !headers[i-1].Empty():
			ms = 0 // place raises it to that of the previous batch
		}
		headers[i].AppendTime = ms
	}
}

// placeImported stamps batches and their headers, which have their append times.
func (s *State) placeImported(batches []byte, headers []batch.Header, start protocol.Offset) {
	for i := range headers {
		h := &headers[i]
		s.place(h, h.AppendTime)
		if !h.Empty() {
			s.noteCommitted(s.Next)
		} else if s.Next > start && !s.Keys.IsBucket() {
			s.useTransactions() // a hole at the end is no lag, like the markers for which it stands
		}
		batch.Stamp(batches, h.BaseOffset, h.Epoch, h.AppendTime)
		batches = batches[h.Length:]
	}
}

// append appends u8 phase | u64 source | u64 next | u32 source epoch.
func (im *logImport) append(dst []byte) []byte {
	be := binary.BigEndian
	return be.AppendUint32(be.AppendUint64(be.AppendUint64(append(dst, byte(im.Phase)), im.source), uint64(im.Next)), im.SourceEpoch)
}

func (d *decoder) logImport(s *State) {
	im := &s.imported
	im.Phase, im.source, im.Next, im.SourceEpoch = wire.ImportPhase(d.u8()), d.u64(), d.offset(), d.u32()
	if im.Phase == wire.ImportNotBegun || im.Phase > wire.RestoreEnded || im.Next > s.Next {
		d.fail("the state of the import is impossible")
	}
}
