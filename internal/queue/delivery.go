package queue

import (
	"sync/atomic"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// delivery is messages of one partition that were handed out by one lease to one worker, in the order of their offsets.
type delivery struct {
	q            *queue
	lease        protocol.Lease
	offsets      []protocol.Offset
	attempts     []uint32
	confirm      bool        // a lease of its messages has lapsed, so their starts must be confirmed
	sent         atomic.Bool // set before stale or never, so it is final when the lease ends
	sendDeadline int64       // when it is too late to send it, ms of the queue's own time: the worker must have half of the lease
}

// newDelivery returns a new one with one message.
func (q *queue) newDelivery(i *item) *delivery {
	i.delivery = &delivery{
		q: q, lease: i.lease, sendDeadline: q.m.monotonicMillis() + int64(q.policy.LeaseMillis)/2, offsets: []protocol.Offset{i.offset}, attempts: []uint32{i.attempts},
		confirm: i.leaseExpired,
	}
	return i.delivery
}

func (p *delivery) add(i *item) {
	i.delivery = p
	p.offsets = append(p.offsets, i.offset)
	p.attempts = append(p.attempts, i.attempts)
}

// writeTo passes the messages of a parcel to sink.
func (p *delivery) writeTo(sink Sink, w *Worker) error {
	for first := 0; first < len(p.offsets); {
		from, err := p.q.cache.get(p.offsets[first])
		if err == nil && (from == nil || from.records == nil) {
			err = protocol.Errorf(protocol.CodeInternal, "offset %d is not in the log", p.offsets[first])
		}
		if err != nil {
			return err
		}
		end := first
		for end < len(p.offsets) && p.offsets[end] < from.header.Next() {
			end++
		}
		jobs := wire.Jobs{Partition: p.q.tp.Partition, Lease: p.lease, Offsets: p.offsets[first:end], Attempts: p.attempts[first:end]}
		jobs.Confirm = p.confirm && w.reportsStarts
		if jobs.Batch, err = from.subset(jobs.Offsets, w.builder); err != nil {
			return err
		}
		sink.Jobs(&jobs)
		first = end
	}
	return nil
}

// subset returns a batch of some records: the whole one as it is, or a new one.
func (p *decodedBatch) subset(offsets []protocol.Offset, b *batch.Builder) ([]byte, error) {
	if len(offsets) == len(p.records) {
		return p.raw, nil
	}
	b.Reset()
	for _, o := range offsets {
		if err := b.Add(p.records[o-p.header.BaseOffset]); err != nil {
			return nil, err
		}
	}
	raw, err := b.Build(nil, 0, 0, 0)
	if err != nil {
		return nil, err
	}
	batch.Stamp(raw, offsets[0], p.header.Epoch, p.header.AppendTime)
	return raw, nil
}

// requeue gives messages to others that were not sent to their worker, so that the attempt does not count. With later they wait for the
// length of a lease first.
func (p *delivery) requeue(later bool) {
	q := p.q
	q.submit(func() {
		now, due := q.m.wallMillis(), int64(0)
		if later {
			due = now + q.leaseMillis(nil)
		}
		for _, o := range p.offsets {
			if i := q.items[o]; i != nil && i.state == stateLeased && i.lease == p.lease {
				q.release(i, now, due)
			}
		}
	})
}

// pendingDelivery is a parcel and who gets it once the step is committed.
type pendingDelivery struct {
	w *Worker
	d *delivery
}

// complete hands a parcel over, or gives up.
func (h pendingDelivery) complete(ok bool) {
	if ok {
		h.w.enqueue(h.d)
		return
	}
	h.w.s.addCredit(h.w, len(h.d.offsets))
}
