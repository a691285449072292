package backend

import (
	"context"
	"errors"
	"slices"
	"sort"

	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

const (
	// timeBlockBytes is about how much of the log one block of a timeIndex covers at first.
	timeBlockBytes = 1 << 20
	// maxTimeBlocks bounds a timeIndex to 2 MiB. At the bound, neighbouring blocks are merged.
	maxTimeBlocks = 1 << 16
	// timeScanBytes is how much of the log a search reads at once.
	timeScanBytes = 256 << 10

	noTimestamp = seglog.NoTimestamp
)

// timedLog is what a timeIndex reads.
type timedLog interface {
	Bounds() (start, next protocol.Offset)
	Read(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error)
	TimeBlocks(from protocol.Offset) ([]seglog.TimeBlock, error)
}

// timeIndex finds the records of one replica by their timestamps, which are in no order. It divides the log into blocks,
// and keeps the running maximum of their timestamps. Searches load it from the maxima that are stored with the segments,
// as far as they need it, and then read one block. They scan only the compacted records that came with a snapshot.
//
// Retention and compaction remove records without its knowledge, so a block's maximum is only an upper bound. A search
// that reads a block in vain corrects it.
type timeIndex struct {
	part  timedLog
	slots chan struct{} // Backend.timeScanSlots
	turn  chan struct{} // holds a token during a search, which owns the following

	blocks     []timeBlock // in the order of their offsets; the first begins at or before the start of the log
	blockBytes int
	buf        []byte
}

type timeBlock struct {
	next    protocol.Offset // where the block ends
	max     int64           // of its records' timestamps
	running int64           // the greatest max of this block and all before it
	bytes   int
}

// search returns the first record with a timestamp of at least ms or, if greatest is set, the first with the greatest
// timestamp. It covers at least the offsets below end.
func (x *timeIndex) search(ctx context.Context, end protocol.Offset, ms int64, greatest bool) (*TimedOffset, error) {
	select {
	case x.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, errSearchTimeout
	}
	defer func() {
		x.buf = nil
		<-x.turn
	}()
	for {
		start, _ := x.part.Bounds()
		x.dropBefore(start)
		covered, highest := start, int64(noTimestamp)
		if n := len(x.blocks); n > 0 {
			covered, highest = x.blocks[n-1].next, x.blocks[n-1].running
		}
		var found *TimedOffset
		var err error
		switch {
		case covered < end && (greatest || highest < ms):
			err = x.extend(ctx, covered)
		case highest < ms:
			return nil, nil
		case greatest:
			found, err = x.searchBlock(ctx, start, highest)
		default:
			found, err = x.searchBlock(ctx, start, ms)
		}
		if errors.Is(err, protocol.ErrOffsetOutOfRange) {
			if now, _ := x.part.Bounds(); now > start { // retention has overtaken the search
				continue
			}
		}
		if found != nil || err != nil {
			return found, err
		}
	}
}

var errSearchTimeout = protocol.Errorf(protocol.CodeTimeout, "the search by timestamp has not finished; the next one continues it")

// read visits some batches, beginning with the one that holds from, until visit returns false.
func (x *timeIndex) read(ctx context.Context, from protocol.Offset, visit func(seglog.TimeBlock, []byte) bool) (err error) {
	if ctx.Err() != nil {
		return errSearchTimeout
	}
	x.slots <- struct{}{}
	defer func() { <-x.slots }()
	if x.buf, err = x.part.Read(from, timeScanBytes, x.buf[:0]); err != nil {
		return err
	}
	if len(x.buf) == 0 {
		return protocol.Errorf(protocol.CodeUnavailable, "the replica does not have offset %d now", from)
	}
	for rest := x.buf; len(rest) > 0; {
		h, err := batch.ParseHeader(rest)
		if err != nil {
			return err
		}
		var summary seglog.TimeBlock
		summary.Add(&h)
		if !visit(summary, rest[:h.Length]) {
			break
		}
		rest = rest[h.Length:]
	}
	return nil
}

// extend adds some of the offsets from from on, where the index ends.
func (x *timeIndex) extend(ctx context.Context, from protocol.Offset) error {
	if ctx.Err() != nil {
		return errSearchTimeout
	}
	x.slots <- struct{}{}
	stored, err := x.part.TimeBlocks(from)
	<-x.slots
	if len(stored) == 0 && err == nil {
		return x.read(ctx, from, x.add)
	}
	for _, b := range stored {
		x.add(b, nil)
	}
	return err
}

// add extends the index by the next batches of the log.
func (x *timeIndex) add(h seglog.TimeBlock, _ []byte) bool {
	if n := len(x.blocks); n == 0 {
		x.blocks = append(x.blocks, timeBlock{max: noTimestamp, running: noTimestamp})
	} else if last := x.blocks[n-1]; last.bytes >= x.blockBytes {
		if n == maxTimeBlocks {
			x.mergeBlocks()
		}
		x.blocks = append(x.blocks, timeBlock{max: noTimestamp, running: last.running})
	}
	b := &x.blocks[len(x.blocks)-1]
	*b = timeBlock{h.Next, max(b.max, h.MaxTimestamp), max(b.running, h.MaxTimestamp), b.bytes + int(h.Bytes)}
	return true
}

// mergeBlocks halves the number of blocks, which is even.
func (x *timeIndex) mergeBlocks() {
	for i := range len(x.blocks) / 2 {
		a, b := x.blocks[2*i], x.blocks[2*i+1]
		x.blocks[i] = timeBlock{b.next, max(a.max, b.max), b.running, a.bytes + b.bytes}
	}
	x.blocks, x.blockBytes = x.blocks[:len(x.blocks)/2], 2*x.blockBytes
}

// dropBefore removes the blocks that end at or before start.
func (x *timeIndex) dropBefore(start protocol.Offset) {
	if n := sort.Search(len(x.blocks), func(i int) bool { return x.blocks[i].next > start }); n > 0 {
		x.blocks = slices.Delete(x.blocks, 0, n)
		x.updateRunning(0)
	}
}

// updateRunning corrects the running maxima from block i on.
func (x *timeIndex) updateRunning(i int) {
	for ; i < len(x.blocks); i++ {
		running := x.blocks[i].max
		if i > 0 {
			running = max(running, x.blocks[i-1].running)
		}
		if running == x.blocks[i].running {
			return
		}
		x.blocks[i].running = running
	}
}

// searchBlock reads the first block that may have a timestamp of at least ms, which exists. If the block has no such
// record, its maximum is lowered below ms.
func (x *timeIndex) searchBlock(ctx context.Context, start protocol.Offset, ms int64) (found *TimedOffset, err error) {
	i := sort.Search(len(x.blocks), func(i int) bool { return x.blocks[i].running >= ms })
	from, highest := start, int64(noTimestamp)
	if i > 0 {
		from = x.blocks[i-1].next
	}
	visit := func(h seglog.TimeBlock, b []byte) bool {
		below := h.MaxTimestamp
		if below >= ms {
			found, below = searchBatch(b, from, ms)
		}
		from, highest = h.Next, max(highest, below)
		return found == nil && from < x.blocks[i].next
	}
	for from < x.blocks[i].next {
		if err := x.read(ctx, from, visit); err != nil || found != nil {
			return found, err
		}
	}
	x.blocks[i].max = highest
	x.updateRunning(i)
	return nil, nil
}

// searchBatch returns the first record at or after from with a timestamp of at least ms, or else the greatest timestamp of
// those records. The records of native batches are stored unchecked. If they cannot be decoded, it returns the first
// offset that may match, where a consumer is told so.
func searchBatch(b []byte, from protocol.Offset, ms int64) (found *TimedOffset, highest int64) {
	highest = noTimestamp
	it, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err == nil {
		for r, ok := it.Next(); ok; r, ok = it.Next() {
			switch {
			case it.Offset() < from:
			case r.Timestamp >= ms:
				return &TimedOffset{it.Offset(), it.Header().Epoch, r.Timestamp}, highest
			default:
				highest = max(highest, r.Timestamp)
			}
		}
		if err = it.Err(); err == nil {
			return nil, highest
		}
	}
	h, _ := batch.ParseHeader(b) // the read has checked it
	return &TimedOffset{max(from, h.BaseOffset), h.Epoch, h.MaxTimestamp}, highest
}
