package queue

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// Publisher appends to partitions that any broker leads.
type Publisher interface {
	// Find returns a partition of a topic by its name, CodeTopicNotFound if there is none.
	Find(topic string, hint uint64) (protocol.TopicPartition, error)
	// Open makes an epoch of a producer known and returns the sequence it goes on with. Earlier epochs are refused from then on.
	Open(context.Context, protocol.TopicPartition, protocol.ProducerID, protocol.ProducerEpoch) (protocol.Sequence, error)
	// Append appends a batch, and tries until it is committed or ctx ends.
	Append(ctx context.Context, to protocol.TopicPartition, batch []byte) error
}

const (
	// maxLetters and maxLetterBytes bound the letters that are sent together.
	maxLetters     = 1000
	maxLetterBytes = 512 << 10
	// mailPause is before another attempt at letters that could not be sent.
	mailPause = time.Second
	// mailPatience is how long a partition may have no leader before letters to other topics go first.
	mailPatience = 5 * time.Second
)

// post begins to send letters that are due.
func (q *queue) post() {
	m := &q.mail
	if m.busy || q.m.cfg.Publisher == nil || len(m.due)+len(m.ready) == 0 && q.st.InFlight.Kind == 0 {
		return
	}
	by, ok := q.sender()
	if !ok {
		return
	}
	q.sortMail()
	life := m.life                       // the queue may be over when the goroutine begins
	if f := q.st.InFlight; f.Kind != 0 { // of the leader before, or from before a new beginning
		m.busy = true
		of := q.endings(f.Offsets)
		q.m.wg.Go(func() { q.resume(life, by, f, of) })
		return
	}
	if box, a := q.pick(); box != nil {
		m.busy = true
		q.m.wg.Go(func() { q.dispatch(life, by, box, a) })
	}
}

// ending is a message and how it ended.
type ending struct {
	offset protocol.Offset
	state.Job
	reason string
}

func (q *queue) ending(o protocol.Offset) ending {
	j, _ := q.st.Job(o)
	return ending{o, j, q.st.Reason(o)}
}

func (q *queue) endings(offsets []protocol.Offset) []ending {
	all := make([]ending, len(offsets))
	for n, o := range offsets {
		all[n] = q.ending(o)
	}
	return all
}

func offsetsOf(all []ending) []protocol.Offset {
	offsets := make([]protocol.Offset, len(all))
	for n := range all {
		offsets[n] = all[n].offset
	}
	return offsets
}

// sender is the producer of all letters of the subscription from this partition, in the epoch of a leadership.
type sender struct {
	id    protocol.ProducerID
	epoch protocol.ProducerEpoch
}

// sender returns that of this leadership. false: it is over.
func (q *queue) sender() (by sender, ok bool) {
	epoch, lost, leads := q.p.Leading()
	id := protocol.InternalProducer(fmt.Sprintf("queue/%s/%s/%d", q.tp, q.s.key.name, q.mail.of))
	return sender{id, protocol.ProducerEpoch(epoch)}, leads && lost == q.lost
}

// dispatch sends the next batch of an outbox.
func (q *queue) dispatch(ctx context.Context, by sender, box *outbox, a *admitted) {
	if len(a.dropped) > 0 {
		q.discard(ctx, a.route, a.dropped, "refused", "their publisher may not use it any more")
		return
	}
	name, partition := a.to, uint64(q.tp.Partition)
	if a.kind == state.Forward {
		name, partition = q.destination(a.to)
	}
	to, err := q.m.cfg.Publisher.Find(name, partition)
	why := "it does not exist"
	if err == nil && a.kind == state.Receipt && q.m.cfg.AcceptsReceipts != nil && !q.m.cfg.AcceptsReceipts(name) {
		err, why = protocol.ErrTopicNotFound, "the identity "+protocol.Receipts+" may not publish to it"
	}
	if errors.Is(err, protocol.ErrTopicNotFound) && (a.kind == state.Receipt || name == "") {
		// The publisher named a topic that there is not, or the policy names none any more. Messages must not wait for that.
		q.discard(ctx, a.route, a.of, "no_topic", why)
		return
	}
	f := state.OutboxBatch{Kind: a.kind, To: to, Offsets: offsetsOf(a.of)}
	if err == nil {
		opening, cancel := context.WithTimeout(ctx, mailPatience)
		f.Sequence, err = q.m.cfg.Publisher.Open(opening, to, by.id, by.epoch)
		cancel()
	}
	var raw []byte
	var n int
	if err == nil {
		raw, n, err = q.letters(by, &f, a.of, a.maxBytes)
	}
	if err != nil {
		q.delayOutbox(ctx, box, err)
		return
	}
	f.Offsets = f.Offsets[:n]
	a.charge(n, len(raw))
	if q.commit(ctx, []state.Change{{Kind: state.BeginPublish, Batch: f}}, func() { q.noteRefusal(box.route, a.refused) }) {
		q.fly(ctx, by, f, raw)
	}
}

// discard ends messages without writing their records. result is the label in the metric, and why says what is wrong with the topic.
func (q *queue) discard(ctx context.Context, r route, of []ending, result, why string) {
	q.m.metrics.letters.WithLabelValues(result).Add(float64(len(of)))
	if r.kind == state.Receipt {
		q.m.dropped.Do(func() {
			q.m.cfg.Log.Warn("receipts are dropped", "to", r.to, "reason", why, "partition", q.tp, "subscription", q.s.key.name)
		})
		if report := q.m.cfg.OnReceiptsDropped; report != nil {
			report(q.tp, q.s.key.name, len(of), fmt.Sprintf("topic %.255q: %s", r.to, why))
		}
	}
	f := state.OutboxBatch{Kind: r.kind, Offsets: offsetsOf(of)}
	q.arrived(ctx, f, state.Change{Kind: state.BeginPublish, Batch: f}, state.Change{Kind: state.EndPublish})
}

// resume goes on with a flight that may have arrived or not.
func (q *queue) resume(ctx context.Context, by sender, f state.OutboxBatch, of []ending) {
	next, err := q.m.cfg.Publisher.Open(ctx, f.To, by.id, by.epoch)
	f.Sequence = plantedAfresh(f.Sequence, next)
	switch {
	case errors.Is(err, protocol.ErrTopicNotFound): // it was deleted: the letters go to the one that has the name now
		q.ground(ctx)
		return
	case err != nil:
		q.delayFlight(ctx, err)
		return
	case next >= f.Sequence+protocol.Sequence(len(f.Offsets)):
		q.arrived(ctx, f, state.Change{Kind: state.EndPublish})
		return
	case next != f.Sequence:
		q.m.cfg.Log.Warn("dead letters or receipts may arrive twice: their topic has forgotten who sent them", "partition", q.tp,
			"subscription", q.s.key.name, "letters", len(f.Offsets))
		f.Sequence = next
		if !q.commit(ctx, []state.Change{{Kind: state.BeginPublish, Batch: f}}, nil) {
			return
		}
	}
	// What this leadership has sent may still arrive, so nothing else can have its sequence.
	if sent := q.flown.Load(); sent != nil && sent.of == by && sent.To == f.To && sent.Sequence == f.Sequence {
		q.fly(ctx, by, f, sent.raw)
		return
	}
	raw, n, err := q.letters(by, &f, of, protocol.MaxBatchBytesLimit)
	if errors.Is(err, errRemoved) { // it cannot arrive any more: the leaders before are fenced
		q.ground(ctx)
		return
	}
	if err == nil && n < len(of) {
		err = protocol.Errorf(protocol.CodeBatchTooLarge, "dead letters or receipts that the previous leader began to send exceed this broker's limits.max_batch")
	}
	if err != nil {
		q.delayFlight(ctx, err)
		return
	}
	q.fly(ctx, by, f, raw)
}

// ground gives up a flight that will never arrive. Its letters are due again.
func (q *queue) ground(ctx context.Context) {
	q.commit(ctx, []state.Change{{Kind: state.BeginPublish}}, func() {
		q.mail.busy = false
		q.noteRefusal(route{}, nil)
		q.flown.Store(nil)
	})
}

// flown is a flight and its batch.
type flown struct {
	state.OutboxBatch
	of  sender
	raw []byte
}

// fly sends a flight that is in the state.
func (q *queue) fly(ctx context.Context, by sender, f state.OutboxBatch, raw []byte) {
	q.flown.Store(&flown{f, by, raw})
	if err := q.m.cfg.Publisher.Append(ctx, f.To, raw); err != nil {
		q.delayFlight(ctx, err)
		return
	}
	q.m.metrics.letters.WithLabelValues("sent").Add(float64(len(f.Offsets)))
	q.arrived(ctx, f, state.Change{Kind: state.EndPublish})
}

// arrived ends messages whose last letter has arrived, with the changes that say so.
func (q *queue) arrived(ctx context.Context, f state.OutboxBatch, changes ...state.Change) {
	q.commit(ctx, changes, func() {
		q.sortMail() // or a message could be in due twice
		for _, o := range f.Offsets {
			if i := q.items[o]; i != nil && i.place == ended && i.letters&f.Kind != 0 {
				if i.letters &^= f.Kind; i.letters == 0 {
					q.forget(i)
				} else {
					q.mail.due = append(q.mail.due, i)
				}
			}
		}
		q.mail.busy = false
		q.noteRefusal(route{}, nil)
		q.flown.Store(nil)
	})
}

// delayOutbox tries an outbox again in a moment. The others go on meanwhile.
func (q *queue) delayOutbox(ctx context.Context, box *outbox, err error) {
	q.do(func() {
		if ctx.Err() != nil {
			return
		}
		q.delayed(err)
		q.noteRefusal(box.route, err)
		q.mail.busy = false
		q.mail.ready = slices.DeleteFunc(q.mail.ready, func(b *outbox) bool { return b == box })
		q.pauseOutbox(box, mailPause)
	})
}

// delayFlight tries the batch in flight again in a moment. Nothing else can be sent before it.
func (q *queue) delayFlight(ctx context.Context, err error) {
	q.do(func() {
		if ctx.Err() == nil {
			q.delayed(err)
			q.noteRefusal(route{}, err)
		}
	})
	if !wait.For(ctx, mailPause) {
		return
	}
	q.do(func() {
		if ctx.Err() == nil {
			q.mail.busy = false
		}
	})
}

// commit makes changes in the queue's turn, where then runs as well, and waits until they are committed. false: the queue has begun anew, and goes on
// with the mail by itself.
func (q *queue) commit(ctx context.Context, changes []state.Change, then func()) bool {
	committed := make(chan bool, 1)
	queued := q.do(func() {
		if ctx.Err() != nil {
			committed <- false
			return
		}
		for _, c := range changes {
			q.change(c)
		}
		if then != nil {
			then()
		}
		q.hurry = true
		q.after = append(q.after, func(ok bool) { committed <- ok })
	})
	if !queued {
		return false
	}
	select {
	case ok := <-committed:
		return ok
	case <-ctx.Done():
		return false
	}
}
