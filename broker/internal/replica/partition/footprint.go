package partition

import "context"

// minLogLimit is the lowest limit that a topic's size puts on a Raft log, bytes. With less, a follower that is only a few proposals
// behind would need a snapshot.
const minLogLimit = 4 << 20

// logLimit returns the size at which a partition's Raft log is compacted. A topic with a small size limit gets a small log: a snapshot
// of it is cheap, and the log would otherwise take many times the space of the records.
func logLimit(retentionBytes, segmentBytes, compactBytes uint64) uint64 {
	if retentionBytes == 0 {
		return compactBytes
	}
	return min(compactBytes, max(minLogLimit, retentionBytes/4+segmentBytes/4))
}

// Footprint returns the disk space to which one replica of a partition with a size limit can grow, except while a snapshot of it is
// being sent or received. It is the sum of
//
//   - the records: retention removes only whole segments, so one segment more than the limit;
//   - a sixteenth of that for indexes and padding;
//   - twice the limit of the Raft log, since the journal reclaims a file only when half of its bytes are dead;
//   - that limit once more, for what arrives between two maintenance runs and for expired records in the oldest bulk file. A bulk file
//     ends at each compaction, so it holds about half the limit.
func Footprint(retentionBytes, segmentBytes, compactBytes uint64) float64 {
	return (float64(retentionBytes)+float64(segmentBytes))*17/16 + 3*float64(logLimit(retentionBytes, segmentBytes, compactBytes))
}

// QueueFootprint is Footprint for a partition with queue retention. A segment is rewritten only when half of it is
// removed, so the records count twice, and the copy of a rewrite exists beside the segments that it replaces.
func QueueFootprint(retentionBytes, segmentBytes, compactBytes uint64) float64 {
	return Footprint(retentionBytes, segmentBytes, compactBytes) + float64(retentionBytes+min(retentionBytes, segmentBytes))*17/16
}

// CompactedFootprint is Footprint for a compacted partition, whose size limit applies to its values. Its tombstones have
// a limit of the same size. The estimate doubles both, for the rows that index them and for space that the store has
// not reclaimed yet.
func CompactedFootprint(maxKeyBytes, segmentBytes, compactBytes uint64) float64 {
	return 4*float64(maxKeyBytes) + Footprint(tailLimit(maxKeyBytes), segmentBytes, compactBytes)
}

func (p *Partition) logLimit() uint64 {
	return logLimit(p.maintenance.maxBytes.Load(), p.fsm.SegmentBytes(), p.cfg.CompactBytes)
}

// maintenancePass is a finished maintenance run.
type maintenancePass struct {
	appliedBytes uint64        // when it began
	superseded   chan struct{} // closed when the next turn has ended
}

// pace returns how many bytes may be pending in a partition with a size limit, 0 if it has none. Producers would otherwise outrun
// retention and compaction, and Footprint would not hold.
func (p *Partition) pace() uint64 {
	if p.maintenance.maxBytes.Load() == 0 {
		return 0
	}
	return max(p.logLimit(), minLogLimit) / 2
}

// pendingCost returns how much of MaxPendingBytes a batch takes: more than its size where the pace is lower.
func (p *Partition) pendingCost(size int) int64 {
	weight, most := int64(size), int64(p.cfg.MaxPendingBytes)
	if pace := int64(p.pace()); pace > 0 && pace < most {
		weight = weight * most / pace
	}
	return min(weight, most)
}

// awaitMaintenance waits while half the pace or more was applied since the last finished turn began.
func (p *Partition) awaitMaintenance(ctx context.Context) error {
	for {
		last, pace := p.maintenance.last.Load(), p.pace()
		if pace == 0 || p.fsm.AppliedBytes()-last.appliedBytes < pace/2 {
			return nil
		}
		_, lost, leading := p.Leading()
		if !leading {
			return nil // push refuses the batch, or the epoch has not begun and the pace bounds what is queued
		}
		p.maintainNow()
		select {
		case <-last.superseded:
		case <-lost:
		case <-ctx.Done():
			return overdue(ctx)
		}
	}
}
