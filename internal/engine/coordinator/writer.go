package coordinator

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// A batch takes further changes up to these sizes. A single change may be larger.
const (
	batchBytes   = 1 << 20
	BatchRecords = 1000
)

var errStopped = protocol.Errorf(protocol.CodeNotLeader, "this broker has stopped leading the partition")

// Writer is an instance's queue of writes. It appends one batch at a time, so whatever is queued meanwhile shares the
// next proposal. It is safe for concurrent use.
type Writer struct {
	part     Partition
	lost     <-chan struct{}
	producer protocol.ProducerID
	now      func() time.Time
	next     protocol.Sequence
	wake     chan struct{} // the queue has grown
	pool     *budget.Pool
	target   uint64 // stands for the partition in the pool

	mu     sync.Mutex // guards the following
	queue  []*write   // its owner bounds it with Queued or CheckRoom
	queued int
	closed bool
}

// write is the records of one batch, or one operation.
type write struct {
	records []batch.Record
	bytes   int
	charged map[string]int // by account
	op      state.Op
	refused *error        // not nil if it is an operation
	done    chan struct{} // never closed if the writer fails
}

func newWriter(part Partition, lost <-chan struct{}, producer protocol.ProducerID, now func() time.Time) *Writer {
	return &Writer{part: part, lost: lost, producer: producer, now: now, wake: make(chan struct{}, 1)}
}

// open commits an operation behind all earlier appends.
func (w *Writer) open(ctx context.Context) error {
	r, err := w.propose(ctx, state.ProducerOpen(w.producer, 0))
	w.next = protocol.Sequence(r.A)
	return err
}

// run commits the queued writes in order, until one fails or the leadership or ctx ends.
func (w *Writer) run(ctx context.Context) error {
	for {
		next := w.dequeue()
		if next == nil {
			select {
			case <-w.wake:
				continue
			case <-w.lost:
			case <-ctx.Done():
			}
			return errStopped
		}
		err := w.commit(ctx, next)
		if w.release(next); err != nil {
			return err
		}
		close(next.done)
	}
}

func (w *Writer) commit(ctx context.Context, next *write) error {
	if next.refused != nil {
		r, err := w.propose(ctx, next.op)
		if r.Code != 0 {
			*next.refused, err = err, nil
		}
		return err
	}
	builder, now := batch.NewBuilder(batch.None), w.now().UnixMilli()
	for _, r := range next.records {
		r.Timestamp = now
		if err := builder.Add(r); err != nil {
			return err
		}
	}
	b, err := builder.Build(nil, w.producer, 0, w.next)
	if err == nil {
		_, err = w.propose(ctx, state.Append(b))
	}
	w.next += protocol.Sequence(len(next.records))
	return err
}

func (w *Writer) propose(ctx context.Context, o state.Op) (state.Result, error) {
	var result state.Result
	answered := make(chan error, 1)
	w.part.ProposeIn(w.lost, o, false, func(r state.Result, err error) {
		result = r
		answered <- err
	})
	select {
	case err := <-answered:
		return result, err
	case <-ctx.Done():
		return state.Result{}, errStopped
	}
}

// Enqueue queues records for one batch, and returns a channel that is closed when they are committed.
func (w *Writer) Enqueue(records ...batch.Record) <-chan struct{} {
	return w.EnqueueFor(budget.Reserved.Account, records...)
}

// EnqueueFor is Enqueue for records that are charged to an account until they are committed.
func (w *Writer) EnqueueFor(account string, records ...batch.Record) <-chan struct{} {
	size := 0
	for i := range records {
		size += batch.EncodedSize(&records[i])
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if n := len(w.queue) - 1; n < 0 || w.queue[n].refused != nil || w.queue[n].bytes+size > batchBytes ||
		len(w.queue[n].records)+len(records) > BatchRecords {
		w.queue = append(w.queue, &write{done: make(chan struct{})})
	}
	last := w.queue[len(w.queue)-1]
	last.records, last.bytes, w.queued = append(last.records, records...), last.bytes+size, w.queued+size
	w.charge(last, account, size+len(records)*recordOverhead)
	wait.Signal(w.wake)
	return last.done
}

// EnqueueOp queues an operation between the batches, and returns a channel that is closed when it has been applied. If
// the partition refuses the operation, the writer stores the error in refused before that, and continues.
func (w *Writer) EnqueueOp(account string, o state.Op, refused *error) <-chan struct{} {
	next := &write{op: o, bytes: o.Size(), refused: refused, done: make(chan struct{})}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.queue, w.queued = append(w.queue, next), w.queued+next.bytes
	w.charge(next, account, next.bytes)
	wait.Signal(w.wake)
	return next.done
}

// Queued returns the size in bytes of the writes that have not been proposed yet.
func (w *Writer) Queued() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.queued
}

func (w *Writer) dequeue() *write {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.queue) == 0 {
		return nil
	}
	first := w.queue[0]
	w.queue, w.queued = slices.Delete(w.queue, 0, 1), w.queued-first.bytes
	return first
}
