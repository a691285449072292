package state

import (
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// Copies of one archive know nothing of each other, and may be unable to write to it. Only the clock tells them apart.
// A copy therefore begins CopyRate offsets higher for each second that it is made later, and its leaders keep every
// partition below the offset at which a copy would begin now.

// CopyRate is how many offsets a partition of a copy may use per second, on average since the copy was made.
const CopyRate = 1_000_000

const copyOffsetsPerMs = CopyRate / 1000

// CopyBase returns the [Timeline.OffsetBase] of a copy that is made now, given the highest offset and the time of the
// archive's last cut.
//
// The time counts from the beginning of that cut's month. The cut itself would not do, because it advances while the
// original runs. A fixed date would make gaps grow for ever, and a gap takes 50 kB for each month in every partition.
func CopyBase(highest protocol.Offset, lastCut, now time.Time) protocol.Offset {
	if lastCut.After(now) {
		lastCut = now
	}
	year, month, _ := lastCut.UTC().Date()
	elapsed := now.Sub(time.Date(year, month, 1, 0, 0, 0, 0, time.UTC))
	// The additional step keeps clear of a promotion in the same generation.
	return (wholeSteps(highest)+1)*OffsetStep + protocol.Offset(elapsed.Milliseconds()*copyOffsetsPerMs)
}

// CopyCeiling returns the offset that a partition of a copy may have reached at a time, given its latest gap.
func CopyCeiling(gap protocol.Gap, nowMs int64) protocol.Offset {
	return gap.To + protocol.Offset(max(0, nowMs-int64(gap.TimeMs))*copyOffsetsPerMs)
}

// copyStart returns where a partition that ends at next continues in a timeline with an OffsetBase. All partitions get the
// same offset, whichever time was restored and whether or not they existed then.
func (t *Timeline) copyStart(next protocol.Offset) protocol.Offset {
	start := t.OffsetBase + gapEnd(unknownEnd(t.Generation), uint64(t.Generation), true)
	if own := wholeSteps(next); own > wholeSteps(t.MaxOffset) { // The archive has only a snapshot of the partition.
		start += own * OffsetStep
	}
	return min(start, maxGapEnd)
}
