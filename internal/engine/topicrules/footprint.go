package topicrules

import (
	"cmp"

	"github.com/trunkline/trunkline/protocol/wire"
)

// Footprint returns what one partition of a topic takes of a quota of stored bytes. The two sizes are the broker's
// topics.segment_bytes and raft.compact_bytes.
func Footprint(c wire.TopicConfig, segmentBytes, compactBytes uint64) float64 {
	footprint := logFootprint
	switch {
	case c.LogCompaction:
		footprint = compactedLogFootprint
	case c.Compacted:
		footprint = compactedFootprint
	case c.QueueRetention:
		footprint = queueFootprint
	}
	return footprint(c.RetentionBytes, cmp.Or(WithDefaults(c).SegmentBytes, segmentBytes), compactBytes)
}

// MinLogLimit is the lowest limit that a topic's size puts on a Raft log, bytes. With less, a follower that is only a few proposals
// behind would need a snapshot.
const MinLogLimit = 4 << 20

// LogLimit returns the size at which a partition's Raft log is compacted. A topic with a small size limit gets a small log: a snapshot
// of it is cheap, and the log would otherwise take many times the space of the records.
func LogLimit(retentionBytes, segmentBytes, compactBytes uint64) uint64 {
	if retentionBytes == 0 {
		return compactBytes
	}
	return min(compactBytes, max(MinLogLimit, retentionBytes/4+segmentBytes/4))
}

// logFootprint returns the disk space to which one replica of a partition with a size limit can grow, except while a snapshot of it is
// being sent or received. It is the sum of
//
//   - the records: retention removes only whole segments, so one segment more than the limit;
//   - a sixteenth of that for indexes and padding;
//   - twice the limit of the Raft log, since the journal reclaims a file only when half of its bytes are dead;
//   - that limit once more, for what arrives between two maintenance runs and for expired records in the oldest bulk file. A bulk file
//     ends at each compaction, so it holds about half the limit.
func logFootprint(retentionBytes, segmentBytes, compactBytes uint64) float64 {
	return (float64(retentionBytes)+float64(segmentBytes))*17/16 + 3*float64(LogLimit(retentionBytes, segmentBytes, compactBytes))
}

// queueFootprint is logFootprint for a partition with queue retention. A segment is rewritten only when half of it is
// removed, so the records count twice, and the copy of a rewrite exists beside the segments that it replaces.
func queueFootprint(retentionBytes, segmentBytes, compactBytes uint64) float64 {
	return logFootprint(retentionBytes, segmentBytes, compactBytes) + float64(retentionBytes+min(retentionBytes, segmentBytes))*17/16
}

// compactedFootprint is logFootprint for a compacted partition, whose size limit applies to its values. Its tombstones have
// a limit of the same size. The estimate doubles both, for the rows that index them and for space that the store has
// not reclaimed yet.
func compactedFootprint(maxKeyBytes, segmentBytes, compactBytes uint64) float64 {
	return 4*float64(maxKeyBytes) + logFootprint(TailLimit(maxKeyBytes), segmentBytes, compactBytes)
}

// compactedLogFootprint is logFootprint for a partition with log compaction. Its size limit applies to the log and the
// cleaned records together, and the latter count twice, like the values of a bucket.
func compactedLogFootprint(retentionBytes, segmentBytes, compactBytes uint64) float64 {
	return float64(retentionBytes) + logFootprint(retentionBytes, segmentBytes, compactBytes)
}

// maxTailBytes bounds the segments of a compacted partition, so that a fast writer cannot fill the disk within the lag.
const maxTailBytes = 1 << 30

// TailLimit returns the size beyond which a compacted partition drops segments, whatever their age.
func TailLimit(maxKeyBytes uint64) uint64 {
	return min(cmp.Or(maxKeyBytes, maxTailBytes), maxTailBytes)
}
