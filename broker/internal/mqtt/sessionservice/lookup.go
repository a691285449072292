package sessionservice

import (
	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/protocol/wire"
)

// readEndAt returns the bounds of a partition, with the end that it had at a time.
func readEndAt(part routing.Partition, millis uint64) (*wire.PartitionRecords, error) {
	start, end := part.Bounds()
	at, err := part.OffsetForTime(int64(millis))
	return &wire.PartitionRecords{Start: start, End: min(at, end)}, err
}

// readKeys is readLatest for a request with further keys.
func readKeys(part routing.Partition, r *wire.ReadPartition) (*wire.PartitionRecords, error) {
	page, err := readLatest(part, r)
	for err == nil && int(page.MoreKeys) < len(r.MoreKeys) && len(page.Batches) < int(r.MaxBytes) {
		var more *wire.PartitionRecords
		if more, err = readLatest(part, &wire.ReadPartition{Pattern: []byte(r.MoreKeys[page.MoreKeys]), MaxBytes: r.MaxBytes}); err == nil {
			page.Batches, page.Offsets = append(page.Batches, more.Batches...), append(page.Offsets, more.Offsets...)
			page.MoreKeys++
		}
	}
	return page, err
}
