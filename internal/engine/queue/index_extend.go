package queue

import (
	"github.com/trunkline/trunkline/internal/engine/queueindex"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
)

// maxScan and maxScanBytes bound what one call of extend examines and reads.
const (
	maxScan      = 20_000
	maxScanBytes = 4 << 20
)

// logVisitor is told of each offset that is added to an index, unless the index knows it to be final.
type logVisitor interface {
	// visitRecord gets a nil record for an offset without one, which counts as ready.
	visitRecord(o protocol.Offset, r *batch.Record, status queueindex.Status, now int64)
	// visitPlain replaces visitRecord for plain records (see logSummary), but not below plainFrom.
	visitPlain(from, to protocol.Offset)
	plainFrom() protocol.Offset
}

// indexOnly is the logVisitor of a follower.
type indexOnly struct{ from protocol.Offset }

func (indexOnly) visitRecord(protocol.Offset, *batch.Record, queueindex.Status, int64) {}

func (indexOnly) visitPlain(_, _ protocol.Offset) {}

func (v indexOnly) plainFrom() protocol.Offset { return v.from }

// extend adds the next records below end to the index, and reports whether there are more.
func (x *sharedIndex) extend(cache *batchCache, end protocol.Offset, now int64, v logVisitor) (more bool, err error) {
	defer func() { x.position.Store(uint64(x.End())) }()
	start, _ := cache.p.Bounds()
	x.SkipTo(start)
	for scanned, limit := 0, cache.bytesRead.Load()+maxScanBytes; ; {
		x.SkipTo(min(x.Next(), end))
		if x.End() >= end || scanned >= maxScan || cache.bytesRead.Load() >= limit {
			return x.End() < end, nil
		}
		to, plain := x.nextRun(cache, end, v.plainFrom())
		if plain {
			v.visitPlain(x.End(), to)
			x.AddPlain(to, x.interest.pattern)
			scanned++
			continue
		}
		p, err := cache.get(x.End())
		if err != nil || p == nil {
			return false, err
		}
		for o := x.Next(); o < min(to, p.header.Next()); o = x.Next() {
			r, status := p.record(o), queueindex.Ready
			if r != nil {
				status = x.Add(o, r.Key, attr.ParseSteady(r.Headers), now)
			} else if scanned >= maxScan { // an imported batch may cover billions of offsets
				break
			}
			x.SkipTo(o + 1)
			scanned++
			v.visitRecord(o, r, status, now)
		}
	}
}

// nextRun returns up to where the records from End on are all plain, or all to be examined.
func (x *sharedIndex) nextRun(cache *batchCache, end, plainFrom protocol.Offset) (to protocol.Offset, plain bool) {
	needsAllKeys := x.Keyed() && x.interest.pattern == ""
	switch {
	case needsAllKeys:
		return end, false
	case x.End() < plainFrom:
		return min(plainFrom, end), false
	}
	return x.replica.summary.classify(cache, x.interest, x.End(), end)
}
