// Package base copies the state of a Raft group into an archive, and back.
//
// The parts of a base, in their order, are the snapshot stream of its state machine. A partition's batches have parts
// of their own, which the next base reuses, so a record is normally uploaded with only one base.
//
// Invariants:
//
//	Inv1  A part is reused only if the replica has the same batch at the part's last offset. As in Raft, two logs that
//	      agree on an entry and its epoch agree on all before it. That also holds after a recovery, which reuses neither.
//	Inv2  A part is reused only if it has all of its records. A recovery may undo the removal of a record.
//	Inv3  A base has no batch below the start of the log, so that deleted records leave the archive.
//
// Bounds: an upload holds one block and the buffers of an [archive.Writer], and a load holds [LoadBytes]. Both
// hold the list of parts. An upload ends if a request exceeds its deadline, or if [fsm.Frozen.PinsTooMuch].
package base

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

const (
	blockBytes = 1 << 20
	// minReusedBytes keeps a quiet partition from collecting a small part, and thus an object, with every base.
	minReusedBytes = 64 << 10
)

var errTooSlow = errors.New("the store is too slow: the upload of the base keeps retention from freeing the disk")

// uploader collects the parts of one base.
type uploader struct {
	ctx    context.Context
	w      *archive.Writer
	frozen *fsm.Frozen // nil for the metadata
	parts  []archive.Part
}

// UploadMetadata uploads a base of the metadata. Its Index is [meta.Machine.Applied], which the caller must raise to
// the Raft index that was applied before the call.
func UploadMetadata(ctx context.Context, a *archive.Archive, m *meta.Machine, begun uint64) (*archive.Base, error) {
	snapshot, im, applied, err := m.Freeze()
	if err != nil {
		return nil, err
	}
	u := uploader{ctx: ctx, w: a.NewBaseWriter(begun)}
	if _, err := u.Write(snapshot); err != nil {
		return nil, err
	}
	return u.finish(archive.Base{Index: applied, Begun: begun, Generation: im.Timeline.Generation})
}

// UploadPartition is [UploadMetadata] for a partition. previous is the group's latest base, or nil.
func UploadPartition(ctx context.Context, a *archive.Archive, m *fsm.Machine, begun uint64, previous *archive.Base) (_ *archive.Base, err error) {
	var old []archive.Part
	if previous != nil && previous.RecordBytes > 0 {
		if old, err = a.Parts(ctx, previous); err != nil && !archive.IsDamage(err) {
			return nil, err
		}
	}
	f, err := m.Freeze()
	if err != nil {
		return nil, err
	}
	u := uploader{ctx: ctx, w: a.NewBaseWriter(begun), frozen: f}
	err = u.addPartition(old)
	if f.Close(); err != nil {
		return nil, err
	}
	return u.finish(archive.Base{Index: f.Applied, Begun: begun, Generation: f.Generation})
}

func (u *uploader) addPartition(old []archive.Part) (err error) {
	f := u.frozen
	if _, err := u.Write(f.Head); err != nil {
		return err
	}
	at := f.Start
	for _, p := range old {
		if p.From < at || !u.reusable(p) {
			continue
		}
		if at, err = u.addBatches(at, p.From); err != nil {
			return err
		}
		if at == p.From { // otherwise an empty batch has replaced the part's beginning here
			u.parts, at = append(u.parts, p), p.To
		}
	}
	if _, err := u.addBatches(at, f.Next); err != nil {
		return err
	}
	return f.WriteEnd(u)
}

// reusable checks Inv1. Like the log cleaner, it gives up a part once half of its records are removed.
func (u *uploader) reusable(p archive.Part) bool {
	if p.Last == "" || p.To > u.frozen.Next || 2*u.removed(p) > uint64(p.To-p.From) {
		return false
	}
	h, err := u.frozen.Header(p.To - 1)
	return err == nil && h.Next() == p.To && identify(&h) == p.Last
}

func (u *uploader) removed(p archive.Part) uint64 {
	return u.frozen.Removed.CountFrom(p.From) - u.frozen.Removed.CountFrom(p.To)
}

func identify(h *batch.Header) string {
	return fmt.Sprintf("%x/%x/%x/%x", uint64(h.Epoch), h.AppendTime, uint64(h.Producer), h.Length)
}

// addBatches uploads the batches that cover a range of offsets, and returns where the last one ends.
func (u *uploader) addBatches(at, until protocol.Offset) (_ protocol.Offset, err error) {
	var block []byte
	for at < until {
		p, size := archive.Part{From: at}, 0
		var h batch.Header
		for at < until && size < blockBytes/2 {
			if block, err = u.frozen.Read(at, blockBytes-size, block[:size]); err != nil {
				return 0, err
			}
			for more := true; more; more = size < len(block) && at < until {
				if h, err = batch.ParseHeader(block[size:]); err != nil {
					return 0, err
				}
				at, size = h.Next(), size+int(h.Length)
			}
		}
		if p.To = at; size >= minReusedBytes && u.removed(p) == 0 {
			p.Last = identify(&h)
		}
		if err := u.add(p, block[:size]); err != nil {
			return 0, err
		}
	}
	return at, nil
}

// Write adds parts that hold no batches.
func (u *uploader) Write(b []byte) (int, error) {
	for block := range slices.Chunk(b, 2*blockBytes) {
		if err := u.add(archive.Part{}, block); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

func (u *uploader) add(p archive.Part, block []byte) (err error) {
	if u.frozen != nil && u.frozen.PinsTooMuch() {
		return errTooSlow
	}
	p.Ref, err = u.w.Add(u.ctx, block)
	u.parts = append(u.parts, p)
	return err
}

func (u *uploader) finish(b archive.Base) (_ *archive.Base, err error) {
	for _, p := range u.parts {
		if b.Bytes += p.Length; p.Last != "" {
			b.RecordBytes += p.Length
		}
	}
	if b.Manifest, err = u.w.AddParts(u.ctx, u.parts); err == nil {
		err = u.w.Flush(u.ctx)
	}
	if err != nil {
		return nil, err
	}
	return &b, nil
}
