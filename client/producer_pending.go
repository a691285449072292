package client

import (
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/trunkline/trunkline/client/internal/outbox"
	"github.com/trunkline/trunkline/protocol/batch"
)

// pendingRecord is a queued record with its caller's callbacks. It is the item's Tag.
type pendingRecord struct {
	item     outbox.Item
	record   *Record              // nil unless there are hooks
	done     func(Receipt, error) // the callback of Send; may be nil
	hookDone func(Receipt, error) // the hooks' callback for Send; may be nil
	ready    chan struct{}        // closed with the result; nil unless the caller is Publish
	slab     *recordSlab          // nil unless the record is a part of one
	memory   int32                // what it takes of the buffer
	class    uint8
}

// recordOverhead is the memory of a queued record beyond its bytes: its pendingRecord, its places in the queue, and a
// small callback. Each header takes headerOverhead more.
const (
	recordOverhead = int(unsafe.Sizeof(pendingRecord{})) + 64
	headerOverhead = int(unsafe.Sizeof(batch.HeaderField{}))
)

// setRecord prepares the item for an encoded record.
func (rec *pendingRecord) setRecord(r batch.Record) {
	it := &rec.item
	it.Record, it.Size, it.Tag = r, batch.EncodedSize(&r), rec
	rec.memory = int32(it.Size + recordOverhead + len(r.Headers)*headerOverhead) // admit refuses what would overflow
}

func (rec *pendingRecord) claim() claim {
	return claim{size: rec.item.Size, memory: int(rec.memory), class: rec.class}
}

// pendingRecordPool holds empty records for Send.
var pendingRecordPool = sync.Pool{New: func() any { return new(pendingRecord) }}

// recycle frees a record of Send that was committed or never queued. A failed record is left to the garbage collector,
// because it may still be in a queue or a batch.
func (rec *pendingRecord) recycle() {
	slab := rec.slab
	*rec = pendingRecord{}
	if slab != nil {
		slab.release(1)
	} else {
		pendingRecordPool.Put(rec)
	}
}

// slabRecords is the size of a slab, and the length from which a queue uses slabs.
const slabRecords = 32

// recordSlab holds consecutive records of one partition. A long queue does not fit in the processor's cache, and each
// record is visited four times. Records from a pool end up scattered, so every visit would be a cache miss.
type recordSlab struct {
	records  [slabRecords]pendingRecord
	released atomic.Int32
}

var recordSlabPool = sync.Pool{New: func() any { return new(recordSlab) }}

// release counts n records as free, and recycles the slab when all are.
func (s *recordSlab) release(n int) {
	if s.released.Add(int32(n)) == slabRecords {
		s.released.Store(0)
		recordSlabPool.Put(s)
	}
}

// slabAllocator fills one slab at a time. It is guarded by partitionProducer.mu.
type slabAllocator struct {
	slab *recordSlab // nil, or not full
	used int
}

// move copies a record that is not queued yet into a slab, and recycles the original.
func (a *slabAllocator) move(rec *pendingRecord) *pendingRecord {
	if a.slab == nil {
		a.slab, a.used = recordSlabPool.Get().(*recordSlab), 0
	}
	moved := &a.slab.records[a.used]
	*moved = *rec
	moved.item.Tag, moved.slab = moved, a.slab
	a.used++
	if a.used == slabRecords {
		a.slab = nil
	}
	rec.recycle()
	return moved
}

// reset releases the rest of the current slab, so that an idle partition holds none.
func (a *slabAllocator) reset() {
	if a.slab != nil {
		a.slab.release(slabRecords - a.used)
		a.slab = nil
	}
}
