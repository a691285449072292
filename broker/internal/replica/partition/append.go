package partition

import (
	"cmp"
	"context"
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// opOverhead is what an accepted batch takes beside its bytes, so that MaxPendingBytes bounds small ones too.
	opOverhead = 256
	// maxControls bounds the operations other than appends accepted and not yet answered: CodeOverloaded beyond.
	maxControls = 8192
)

// Ack is how an append ended.
type Ack struct {
	Offset    protocol.Offset // of the first record
	Epoch     protocol.Epoch  // in which it was answered
	Duplicate bool            // it was in the log already, by an earlier request or an earlier proposal of this one
	Err       *protocol.Error // nil: committed and applied
	// Rejected is CodeConditionFailed, CodeLeaseNotFound or, for a lock just after a recovery, CodeUnavailable, if a
	// compacted partition left the batch out of its log for that reason.
	// The batch has used up its sequence numbers, Err is nil, and Offset means nothing.
	Rejected protocol.Code
}

// Append queues one batch that has passed batch.Check, and owns it until done is called. It waits while too much is
// pending. An error means that nothing was queued and that done will not be called. Otherwise done is called exactly
// once, in the order in which batches were queued. It must not block or call the partition's waiting methods.
func (p *Partition) Append(ctx context.Context, b []byte, done func(Ack)) error {
	if err := p.checkDisk(b); err != nil {
		return err
	}
	defer p.keyQueue.AdmitWrite(ctx, p.fsm, b)()
	o := state.Append(b)
	if p.full() {
		o = state.RefuseAppend(b)
	}
	return p.pushWithSpace(ctx, op{Op: o, acked: done})
}

// Prepare is Do for a state.TransactionPrepare. Like an append, it waits for space and respects the disk reserve
// and the size limit of queue retention.
func (p *Partition) Prepare(ctx context.Context, o state.Op) error {
	if err := cmp.Or(p.admit(), p.checkDiskForPrepare(o)); err != nil {
		return err
	}
	if p.full() && len(o.PreparedBatches()) > 0 {
		return state.ErrFull
	}
	if p.keys.Load() != nil {
		release, err := p.keyQueue.AdmitPrepare(o)
		if err != nil {
			return err
		}
		defer release()
	}
	_, err := p.doWithSpace(ctx, o)
	return err
}

// ImportLog is Do for a state.ImportLog. Like an append, it waits for space and respects the disk reserve.
func (p *Partition) ImportLog(ctx context.Context, r *wire.ImportLog) (state.Result, error) {
	if len(r.Batches) > 0 {
		if err := p.checkDisk(nil); err != nil { // no import may use the reserve
			return state.Result{}, err
		}
		if r.Action.Restores() && (p.full() || p.exceedsRetentionBytes()) {
			return state.Result{}, protocol.Errorf(protocol.CodeLimitExceeded, "the partition has reached the topic's size limit")
		}
	}
	return p.doWithSpace(ctx, state.ImportLog(r))
}

// exceedsRetentionBytes reports whether the log is larger than retention would ever let it be. Nothing is removed from a
// held partition, so a restore must stop there to stay within its owner's quota.
func (p *Partition) exceedsRetentionBytes() bool {
	limit := p.maintenance.maxBytes.Load()
	removesBySize := limit > 0 && p.compactionLag() == 0 && !p.queueRetention.on.Load()
	return removesBySize && uint64(p.fsm.LogBytes()) >= limit+p.fsm.SegmentBytes()
}

// doWithSpace is pushWithSpace, and waits for the result.
func (p *Partition) doWithSpace(ctx context.Context, o state.Op) (state.Result, error) {
	var result state.Result
	answered := make(chan error, 1)
	if err := p.pushWithSpace(ctx, op{Op: o, reply: func(r state.Result, err error) { result = r; answered <- err }}); err != nil {
		return state.Result{}, err
	}
	select {
	case err := <-answered:
		return result, err
	case <-ctx.Done():
		return state.Result{}, overdue(ctx)
	}
}

// pushWithSpace queues an operation that carries batches, once there is space for it.
func (p *Partition) pushWithSpace(ctx context.Context, o op) error {
	weight := p.pendingCost(len(o.Payload()) + opOverhead)
	if !p.space.TryAcquire(weight) {
		if err := p.admit(); err != nil { // a refusal must not wait for space
			return err
		}
		p.metrics.waits.Inc()
		if p.space.Acquire(ctx, weight) != nil {
			return overdue(ctx)
		}
	}
	err := p.awaitMaintenance(ctx)
	if err == nil {
		err = p.queueKeysChange()
	}
	if err == nil {
		o.weight = weight
		err = p.push(o)
	}
	if err != nil {
		p.space.Release(weight)
	}
	return err
}

// admit is refusal for a caller that does not hold p.mu.
func (p *Partition) admit() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.refusal(); err != nil { // a nil *protocol.Error in an error is not nil
		return err
	}
	return nil
}

// push queues an operation. An error means that it was not queued.
func (p *Partition) push(o op) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.enqueue(o)
}

// enqueue is push with p.mu held.
func (p *Partition) enqueue(o op) error {
	if err := p.refusal(); err != nil {
		return err
	}
	if o.isControl() {
		if p.controls >= maxControls {
			return p.tooMany()
		}
		p.controls++
	}
	o.since = p.age()
	t := p.term
	t.queue.push(o)
	t.pending++
	p.metrics.pending.Inc()
	switch {
	case !o.patient:
		t.pressing = true
		wait.Signal(t.wake)
	case !t.pressing && !t.timed:
		t.timed = true
		time.AfterFunc(patience, func() { p.proposeNow(t) })
	}
	return nil
}

// proposeNow ends the wait of the patient operations.
func (p *Partition) proposeNow(t *term) {
	p.mu.Lock()
	defer p.mu.Unlock()
	t.timed, t.pressing = false, t.queue.len() > 0
	wait.Signal(t.wake)
}

func (p *Partition) tooMany() error {
	return protocol.Errorf(protocol.CodeOverloaded, "%d operations are pending on partition %s", p.controls, p.cfg.TP)
}

// Propose queues an operation other than an append and does not wait. done is called exactly once, perhaps before
// Propose returns, and must not block. Operations take effect in the order of the calls.
func (p *Partition) Propose(o state.Op, done func(state.Result, error)) {
	if err := p.push(op{Op: o, reply: done}); err != nil {
		done(state.Result{}, err)
	}
}

// ProposeIn is Propose for an operation that is valid only under one leadership, which the channel lost from Leading
// identifies. Any other leadership refuses it. A patient operation waits briefly for another one, usually an append, so
// that both share one fsync.
//
// An append that is proposed here carries the broker's own state. Like the other operations, it needs neither space nor
// the disk reserve.
func (p *Partition) ProposeIn(lost <-chan struct{}, o state.Op, patient bool, done func(state.Result, error)) {
	p.mu.Lock()
	var err error
	if t := p.term; t != nil && t.stop == lost {
		err = p.enqueue(op{Op: o, patient: patient, reply: done})
	} else {
		err = protocol.Errorf(protocol.CodeNotLeader, "the leadership of partition %s changed", p.cfg.TP)
	}
	p.mu.Unlock()
	if err != nil {
		done(state.Result{}, err)
	}
}

// Do commits an operation other than an append, and returns its result once it is applied here. It first waits for the
// term's first epoch. Everything that earlier leaders committed is then applied, so an operation that would change
// nothing needs no command. If ctx ends, the outcome is unknown.
func (p *Partition) Do(ctx context.Context, o state.Op) (state.Result, error) {
	if _, err := p.await(ctx); err != nil {
		return state.Result{}, err
	}
	if _, ok := p.fsm.Settled(o); ok {
		// A leader that has been replaced would answer from an outdated state.
		if err := p.ReadIndex(ctx); err != nil {
			return state.Result{}, err
		}
		if r, ok := p.fsm.Settled(o); ok {
			return r, nil
		}
	}
	type answer struct {
		r   state.Result
		err error
	}
	ch := make(chan answer, 1)
	p.Propose(o, func(r state.Result, err error) { ch <- answer{r, err} })
	select {
	case a := <-ch:
		return a.r, a.err
	case <-ctx.Done():
		return state.Result{}, overdue(ctx)
	}
}

func overdue(ctx context.Context) error {
	return protocol.Errorf(protocol.CodeTimeout, "gave up waiting for the partition: %v", context.Cause(ctx))
}

// OpenProducer announces an epoch of a producer, and returns its next sequence and the leader epoch.
func (p *Partition) OpenProducer(ctx context.Context, id protocol.ProducerID, epoch protocol.ProducerEpoch) (
	protocol.Sequence, protocol.Epoch, error) {
	r, err := p.Do(ctx, state.ProducerOpen(id, epoch))
	if err != nil {
		return 0, 0, err
	}
	current, err := p.await(ctx)
	return protocol.Sequence(r.A), current, err
}

// ResumeProducer is OpenProducer for a producer that has had no answer from an epoch after minEpoch. A leader of that
// or a later epoch has all of its acknowledged batches even if it has been replaced, so it needs no read index. A
// minEpoch of 0 is unknown.
func (p *Partition) ResumeProducer(ctx context.Context, id protocol.ProducerID, epoch protocol.ProducerEpoch, minEpoch protocol.Epoch) (
	protocol.Sequence, protocol.Epoch, error) {
	current, err := p.await(ctx)
	if err != nil {
		return 0, 0, err
	}
	if r, ok := p.fsm.Settled(state.ProducerOpen(id, epoch)); ok && minEpoch != 0 && current >= minEpoch {
		return protocol.Sequence(r.A), current, nil
	}
	return p.OpenProducer(ctx, id, epoch)
}

// await returns the current epoch as soon as there is one in this term.
func (p *Partition) await(ctx context.Context) (protocol.Epoch, error) {
	for {
		p.mu.Lock()
		err, t := p.refusal(), p.term
		if err == nil && t.epoch != 0 {
			defer p.mu.Unlock()
			return t.epoch, nil
		}
		p.mu.Unlock()
		if err != nil {
			return 0, err
		}
		select {
		case <-t.begun:
		case <-t.stop:
		case <-ctx.Done():
			return 0, overdue(ctx)
		}
	}
}
