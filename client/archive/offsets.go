package archive

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// unknownOffsets is more than the original is assumed to have issued after the export, if nothing says how many it has.
	unknownOffsets = 50_000_000_000
	// Recoveries continue at multiples of recoveryStep, so an import continues at importMargin below one.
	recoveryStep, importMargin = 2 * unknownOffsets, unknownOffsets / 2
)

// target is an exported partition, and the state of its copy.
type target struct {
	*Partition
	at wire.ImportPosition
	// shift is added to the exported offsets. It is 0 unless the copy can no longer have them.
	shift protocol.Offset
	// next is the lowest offset that the first new record may get.
	next   protocol.Offset
	before uint64 // the records that an earlier run has copied
}

func (t *target) isComplete() bool {
	return t.at.Phase == wire.RestoreEnded || t.at.Phase == wire.ImportFinished
}

// target returns nil for a partition that is not exported.
func (in *importer) target(p protocol.Partition) *target {
	i, found := slices.BinarySearchFunc(in.targets, p, func(t *target, p protocol.Partition) int {
		return cmp.Compare(t.Partition.Partition, p)
	})
	if !found {
		return nil
	}
	return in.targets[i]
}

// position returns where a consumer of the original continues in the copy.
func (t *target) position(o protocol.Offset) protocol.Offset { return min(o, t.End) + t.shift }

// issued returns an offset above all that clients must never see again in the copy. A topic under another name shares
// no offsets with its original, except that the revisions of a bucket may be in use as fencing tokens.
// Recoveries may have moved the original up to floor since the export.
func (in *importer) issued(p *Partition, floor protocol.Offset) protocol.Offset {
	isBucket := in.m.Topic.Compacted && !in.m.Topic.LogCompaction
	end, known := in.o.Issued[p.Partition]
	switch {
	case known:
		return max(end, p.End)
	case in.o.NoGap, in.o.Topic != in.m.Topic.Name && !isBucket:
		return 0
	}
	return ((max(p.End, p.PlannedEnd, floor)+unknownOffsets+importMargin)/recoveryStep+1)*recoveryStep - importMargin
}

// chooseOffsets decides where the records of each partition go. In a cluster that has been recovered, new partitions
// begin with a gap. Records that would lie in it move above both the gap and the offsets of their original.
func (in *importer) chooseOffsets(ctx context.Context) error {
	d, err := in.m.describeLed(ctx, in.admin, in.o.Topic)
	if err != nil {
		return err
	}
	for _, t := range in.targets {
		floor := recoveredFloor(d.Partitions[t.Partition.Partition].Gaps)
		t.next = in.issued(t.Partition, floor)
		if floor == 0 || t.shift > 0 {
			continue
		}
		first, err := in.m.firstOffset(in.dir, t.Partition)
		if err != nil {
			return err
		}
		if first < floor && t.Records > 0 {
			t.shift, in.result.Moved = max(floor, t.next), true
			in.o.warn("partition %d: a recovery of this cluster has skipped the offsets below %d, so the records get their "+
				"offsets plus %d", t.Partition.Partition, floor, t.shift)
		}
	}
	return nil
}

// recoveredFloor returns the offset up to which recoveries had advanced a partition while it was empty. The gaps that
// an import leaves begin no epoch.
func recoveredFloor(gaps protocol.Gaps) (floor protocol.Offset) {
	for _, g := range gaps {
		if g.From == floor && g.Epoch > g.LastEpoch {
			floor = g.To
		}
	}
	return floor
}

// firstOffset returns the offset of a partition's first record, or its end if it has none.
func (m *Manifest) firstOffset(dir string, p *Partition) (protocol.Offset, error) {
	first := p.End
	err := m.eachRecord(dir, p, func(it *batch.Iterator, _ *batch.Record) error {
		first = it.Offset()
		return io.EOF
	})
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return first, err
}
