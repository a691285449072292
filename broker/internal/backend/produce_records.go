package backend

import (
	"runtime"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/internal/keyindex"
	"github.com/trunkline/trunkline/internal/keyscope"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// inspectSlots bounds the batches that are being inspected. Each may take protocol.MaxBatchBytesLimit of memory.
var inspectSlots = make(chan struct{}, runtime.GOMAXPROCS(0))

// inspectBuffers holds the buffers into which those batches are decompressed.
var inspectBuffers = sync.Pool{New: func() any { return new([]byte) }}

// inspect makes every check that needs the records of a batch, and returns the batch to append. It decompresses the
// batch once, and not at all if no check applies.
func (pr *Producer) inspect(h *batch.Header, b []byte) ([]byte, error) {
	who := pr.p.who.Load()
	vetsHeaders := !who.Rights.All() && pr.p.b.tables.Table().Strict
	if !pr.compacted && !vetsHeaders && pr.limit == nil {
		return b, nil
	}
	inspectSlots <- struct{}{}
	defer func() { <-inspectSlots }()
	buf := inspectBuffers.Get().(*[]byte)
	defer inspectBuffers.Put(buf)
	if h.Compression != batch.None {
		*buf = slices.Grow(*buf, int(min(h.Unpacked(b), protocol.MaxBatchBytesLimit)))
	}
	it, err := batch.Records(b, batch.ReadOptions{Checked: true, Buffer: *buf})
	if err != nil {
		return nil, err
	}
	if pr.compacted || pr.limit != nil {
		if err := pr.checkRecords(it); err != nil {
			if isRefusal(err) { // it travels in an ack, so the grant does not see it
				pr.p.audit("publish", pr.p.describeTopicID(pr.tp.Topic, ""), err)
			}
			return nil, err
		}
	}
	if !vetsHeaders {
		return b, nil
	}
	it.Rewind()
	return pr.p.vetHeaders(who, pr.tp, it, b)
}

// checkRecords refuses a batch if the client may not publish one of its records, or a compacted topic cannot take one.
// The state machine would refuse the latter too, but only after replicating it, and without saying which rule it breaks.
func (pr *Producer) checkRecords(it *batch.Iterator) (err error) {
	var scope *keyscope.Scope
	if pr.limit != nil {
		if scope, err = pr.limit.check(); err != nil {
			return err
		}
	}
	ownLeases := map[protocol.LeaseID]bool{}
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		if scope != nil {
			if err := scope.CheckRecord(&r); err != nil {
				return err
			}
		}
		if !pr.compacted {
			continue
		}
		w, err := keyindex.NewWrite(r)
		if err == nil && scope != nil {
			err = pr.checkLeases(&w, ownLeases)
		}
		if err != nil {
			return err
		}
		if w.MayBeRejected() && !pr.conditional {
			return protocol.Errorf(protocol.CodeInvalidRequest, "the record with the key %.64q has a condition or a lease, "+
				"but its stream was not opened as conditional, so the client would not notice a rejection", r.Key)
		}
	}
	return it.Err()
}
