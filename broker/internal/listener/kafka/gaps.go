package kafka

import (
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// A recovery with data loss skips offsets. Kafka clients cross such a gap only together with the first batch after it, and
// until there is one, the log seems to end before the gap. Most clients commit offsets and learn leader epochs only from
// records. On an idle partition they would otherwise have billions of lag, and report a truncation after every election.

// beforeGaps moves the end of a range of offsets back over the gaps with which the range ends.
func beforeGaps(gaps protocol.Gaps, end protocol.Offset) protocol.Offset {
	for _, g := range slices.Backward(gaps) {
		if g.From < end && end <= g.To {
			end = g.From
		}
	}
	return end
}

// trimGaps removes the Kafka batches in buf[first:] that lie within gaps, and shortens those that end in one. Neither
// affects a record.
func trimGaps(gaps protocol.Gaps, buf []byte, first int) []byte {
	const posLength, lengthEnd, posCRC, crcEnd, posLastDelta = 8, 12, 17, 21, 23
	for be, at := binary.BigEndian, first; len(gaps) > 0 && at < len(buf); {
		k := buf[at:][:lengthEnd+be.Uint32(buf[at+posLength:])]
		base := protocol.Offset(be.Uint64(k))
		next := base + protocol.Offset(be.Uint32(k[posLastDelta:])) + 1
		switch end := beforeGaps(gaps, next); {
		case end <= base:
			buf = slices.Delete(buf, at, at+len(k))
			continue
		case end < next:
			be.PutUint32(k[posLastDelta:], uint32(end-base-1))
			be.PutUint32(k[posCRC:], crc32.Checksum(k[crcEnd:], crc32.MakeTable(crc32.Castagnoli)))
		}
		at += len(k)
	}
	return buf
}
