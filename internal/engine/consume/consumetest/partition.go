// Package consumetest provides an in-memory partition for testing subscriptions, the backend and its listeners.
//
// It commits immediately, without replicas or a disk, and uses the real package state. Like a real partition, it
// returns whole batches, answers in order, and can lose its leadership.
package consumetest

import (
	"bytes"
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/keyqueue"
	"github.com/trunkline/trunkline/internal/engine/keyscan"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// Partition is a partition that is led here until Lose is called.
type Partition struct {
	keyQueue keyqueue.Queue

	ends     sync.Mutex // before mu: one proposal that is under way ends after the other
	mu       sync.Mutex
	st       state.State
	lost     chan struct{} // nil while it is not led
	appended chan struct{}
	batches  []entry // in the order of their offsets
	time     int64   // append time of the next batch
	keys     keyindex.Memory
	closed   bool
	starting error // what Ready answers

	proposed int // Propose calls
	fail     func(op string) error
	repeat   bool // see Repeat
	delay    func() time.Duration
	pending  []proposal    // see Delay
	activate chan struct{} // if not nil, a new activation waits for it

	filterIndex *keyscan.Index
}

// proposal is an operation that is under way.
type proposal struct {
	op   state.Op
	done func(state.Result, error)
}

type entry struct {
	batch.Header
	bytes []byte
}

// New returns an empty partition that is led in epoch 1.
func New() *Partition {
	p := &Partition{
		st: state.New(100, 1000), lost: make(chan struct{}), appended: make(chan struct{}), time: 1,
		fail: func(string) error { return nil },
	}
	p.st.Epoch = 1
	p.SetVersion(state.VersionSafeguards, 0)
	return p
}

// Lose ends the leadership; Lead begins another. Of the proposals that are under way the first half takes effect, and nobody is told which.
func (p *Partition) Lose() {
	p.mu.Lock()
	all := p.pending
	p.pending = nil
	for _, x := range all[:len(all)/2] {
		p.apply(x.op)
	}
	if p.lost != nil {
		close(p.lost)
		p.lost = nil
	}
	p.mu.Unlock()
	for _, x := range all {
		x.done(state.Result{}, protocol.Errorf(protocol.CodeOutcomeUnknown, "lost"))
	}
}

// Lead begins a leadership in the next epoch.
func (p *Partition) Lead() {
	p.mu.Lock()
	defer p.mu.Unlock()
	c, err := state.Parse(state.EpochBegin(uint64(p.st.Epoch)+1, 1, 1, 0))
	if err != nil {
		panic(err) // a command that this package made
	}
	p.st.BeginEpoch(&c)
	p.lost = make(chan struct{})
}

// FailWith has operations, named as by state.Op.String, fail with what f returns.
func (p *Partition) FailWith(f func(op string) error) {
	p.mu.Lock()
	p.fail = f
	p.mu.Unlock()
}

// Delay has proposals take effect and answered later, in their order. nil: at once.
func (p *Partition) Delay(d func() time.Duration) {
	p.mu.Lock()
	p.delay = d
	p.mu.Unlock()
}

// Repeat has each operation applied twice, as after a proposal whose end was not known. Of several that are under way the first gets lost for a while.
func (p *Partition) Repeat(twice bool) {
	p.mu.Lock()
	p.repeat = twice
	p.mu.Unlock()
}

// HoldActivate makes new activations wait until the returned function is called.
func (p *Partition) HoldActivate() (release func()) {
	ch := make(chan struct{})
	p.mu.Lock()
	p.activate = ch
	p.mu.Unlock()
	return sync.OnceFunc(func() { close(ch) })
}

// SetStart drops records below o.
func (p *Partition) SetStart(o protocol.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.st.Apply(state.SetStart(o))
	p.batches = slices.DeleteFunc(p.batches, func(e entry) bool { return e.Next() <= p.st.Start })
}

// SetTime sets the append time of what comes.
func (p *Partition) SetTime(ms int64) {
	p.mu.Lock()
	p.time = ms
	p.mu.Unlock()
}

// SetVersion applies a command of a version, without operations, at a time: what follows happens then.
func (p *Partition) SetVersion(v state.Version, ms int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var b state.Builder
	b.Reset(v, p.st.Epoch, ms)
	c, err := state.Parse(b.Bytes())
	if err != nil {
		panic(err) // a command that this package made
	}
	p.st.BeginOps(&c)
}

// Fill appends n batches of count records with values of size bytes.
func (p *Partition) Fill(n, count, size int) {
	for range n {
		if _, _, err := p.Put(MakeBatch(0, p.nextSequence(0), count, size)); err != nil {
			panic(err) // a batch that this package made
		}
	}
}

// MakeBatch returns a batch of one producer.
func MakeBatch(id protocol.ProducerID, base protocol.Sequence, count, size int) []byte {
	b := batch.NewBuilder(batch.None)
	for i := range count {
		period := make([]byte, min(size, 256))
		for j := range period {
			period[j] = byte(int(base) + i + j)
		}
		v := bytes.Repeat(period, size/256+1)[:size]
		if err := b.Add(batch.Record{Value: v, Timestamp: 1}); err != nil {
			panic(err)
		}
	}
	out, err := b.Build(nil, id, 0, base)
	if err != nil {
		panic(err)
	}
	return out
}

// Put appends a batch by the rules of sequences and returns its first offset.
func (p *Partition) Put(b []byte) (protocol.Offset, bool, error) {
	h, err := batch.ParseHeader(b)
	if err != nil {
		return 0, false, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.refuse(state.Append(b)); err != nil {
		return 0, false, err
	}
	r, ok, err := p.admit(b, &h)
	if err != nil {
		return 0, false, err
	}
	if !ok {
		return protocol.Offset(r.A), r.B == 1, nil
	}
	b = slices.Clone(b)
	batch.Stamp(b, h.BaseOffset, h.Epoch, h.AppendTime)
	p.store(h, b)
	return h.BaseOffset, false, nil
}

// admit applies a batch to the state, and reports whether it belongs in the log. A rejection is an error.
func (p *Partition) admit(b []byte, h *batch.Header) (r state.Result, ok bool, err error) {
	if p.st.Keys.Compacted {
		var tombstones []byte
		r, ok, tombstones, err = p.st.AppendKeys(&p.keys, b, h, p.time)
		p.storeAll(tombstones)
	} else {
		r, ok = p.st.Append(h, p.time)
	}
	if refused := r.Err(state.Append(b)); refused != nil {
		return r, false, refused
	}
	if code := r.Rejected(); code != 0 {
		return r, false, protocol.Errorf(code, "the batch was rejected")
	}
	return r, ok, err
}

// store appends a stamped batch to the log.
func (p *Partition) store(h batch.Header, b []byte) {
	p.batches = append(p.batches, entry{h, b})
	p.notify()
}

// notify wakes those who wait for Appended.
func (p *Partition) notify() {
	close(p.appended)
	p.appended = make(chan struct{})
}

// nextSequence returns the first sequence of a producer that is not appended.
func (p *Partition) nextSequence(id protocol.ProducerID) protocol.Sequence {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, next, _ := p.st.Producer(id)
	return next
}

// Acks returns how many acknowledgements were proposed.
func (p *Partition) Acks() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.proposed
}

// Epoch returns the newest epoch.
func (p *Partition) Epoch() protocol.Epoch {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.Epoch
}

// The methods of consume.Partition.

// Leading implements consume.Partition.
func (p *Partition) Leading() (protocol.Epoch, <-chan struct{}, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.Epoch, p.lost, p.lost != nil
}

func (p *Partition) refuse(o state.Op) error {
	if p.lost == nil {
		return protocol.Errorf(protocol.CodeNotLeader, "lost")
	}
	return p.fail(o.String())
}

// Do implements consume.Partition.
func (p *Partition) Do(ctx context.Context, o state.Op) (state.Result, error) {
	p.mu.Lock()
	hold := p.activate
	p.mu.Unlock()
	if hold != nil && o.String() == "cursor-activate" {
		select {
		case <-hold:
		case <-ctx.Done():
			return state.Result{}, ctx.Err()
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.refuse(o); err != nil {
		return state.Result{}, err
	}
	r := p.apply(o)
	if p.repeat {
		r = p.apply(o)
	}
	if err := r.Err(o); err != nil {
		return r, err
	}
	return r, nil
}

// Propose implements consume.Partition.
func (p *Partition) Propose(o state.Op, done func(state.Result, error)) {
	p.mu.Lock()
	p.proposed++
	p.mu.Unlock()
	done(p.Do(context.Background(), o))
}

// ProposeIn implements queue.Partition.
func (p *Partition) ProposeIn(lost <-chan struct{}, o state.Op, _ bool, done func(state.Result, error)) {
	p.mu.Lock()
	if p.lost != lost {
		p.mu.Unlock()
		done(state.Result{}, protocol.Errorf(protocol.CodeNotLeader, "another leadership"))
		return
	}
	if p.delay == nil {
		p.mu.Unlock()
		p.Propose(o, done)
		return
	}
	p.pending = append(p.pending, proposal{o, done})
	time.AfterFunc(p.delay(), p.land)
	p.mu.Unlock()
}

// land ends the oldest proposal that is under way.
func (p *Partition) land() {
	p.ends.Lock()
	defer p.ends.Unlock()
	p.mu.Lock()
	if len(p.pending) == 0 {
		p.mu.Unlock()
		return
	}
	x := p.pending[0]
	p.pending = p.pending[1:]
	if p.repeat && len(p.pending) > 0 {
		p.apply(p.pending[0].op)
	}
	p.mu.Unlock()
	x.done(p.Do(context.Background(), x.op))
}

// DoAtomic is Do for operations that belong together.
func (p *Partition) DoAtomic(ctx context.Context, ops ...state.Op) (r state.Result, err error) {
	for _, o := range ops {
		if r, err = p.Do(ctx, o); err != nil {
			return r, err
		}
	}
	return r, nil
}

// LedFor tells of a leadership that has lasted.
func (p *Partition) LedFor() time.Duration { return time.Hour }

// Cursor implements consume.Partition.
func (p *Partition) Cursor(sub string) (state.Cursor, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.Cursor(sub)
}

// Cursors returns all cursors.
func (p *Partition) Cursors() map[string]state.Cursor {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.Cursors()
}

// Queue implements queue.Partition.
func (p *Partition) Queue(sub string) (*state.Queue, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.Queue(sub)
}

// QueueProgress implements queue.Partition.
func (p *Partition) QueueProgress(sub string, a protocol.Activation) (state.QueueProgress, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.QueueProgress(sub, a)
}

// QueueStats counts the messages of a shared subscription.
func (p *Partition) QueueStats(sub string) (state.QueueStats, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.QueueStats(sub)
}

// Starting makes Ready answer err. With nil the replica has started.
func (p *Partition) Starting(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.starting = err
}

// Ready implements consume.Partition.
func (p *Partition) Ready() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.starting
}

// Bounds implements consume.Partition.
func (p *Partition) Bounds() (start, next protocol.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.First(), p.st.Stable()
}

// Read implements consume.Partition.
func (p *Partition) Read(from protocol.Offset, most int, dst []byte) ([]byte, error) {
	out, err := p.ReadUncommitted(from, most, dst)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil || !p.st.UsesTransactions() || from < p.st.Start {
		return out, err
	}
	return p.st.FilterCommitted(out, len(dst), from)
}

// ReadStable is Read for Kafka consumers; see state.State.FilterStable.
func (p *Partition) ReadStable(from protocol.Offset, most int, dst []byte) ([]byte, []protocol.Offset, error) {
	out, err := p.ReadUncommitted(from, most, dst)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil || from < p.st.Start {
		return out, nil, err
	}
	return p.st.FilterStable(out, len(dst), from)
}

// ReadUncommitted is Read with the records of open and aborted transactions.
func (p *Partition) ReadUncommitted(from protocol.Offset, most int, dst []byte) ([]byte, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return dst, protocol.Errorf(protocol.CodeUnavailable, "closed")
	}
	if from < p.st.Start && p.st.Keys.Compacted {
		v, err := keyindex.NewView(&p.keys)
		if err != nil {
			return dst, err
		}
		return v.Read(from, p.st.Start, most, dst)
	}
	if from < p.st.Start || from > p.st.Next {
		return dst, protocol.Errorf(protocol.CodeOffsetOutOfRange, "offset %d outside [%d, %d]", from, p.st.Start, p.st.Next)
	}
	size := 0
	for _, e := range p.batches {
		if e.Next() <= from {
			continue
		}
		if size > 0 && size+len(e.bytes) > most {
			break
		}
		dst, size = append(dst, e.bytes...), size+len(e.bytes)
	}
	return dst, nil
}

// Close closes the replica as a broker does: who waits for records is woken and finds none.
func (p *Partition) Close() {
	p.Lose()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	close(p.appended)
}

// OffsetForTime implements consume.Partition.
func (p *Partition) OffsetForTime(ms int64) (protocol.Offset, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.batches {
		if e.AppendTime >= ms {
			return max(e.BaseOffset, p.st.Start), nil
		}
	}
	return p.st.Next, nil
}

// AppendTime returns when the record at an offset was appended.
func (p *Partition) AppendTime(o protocol.Offset) (int64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.batches {
		if e.BaseOffset <= o && o < e.Next() {
			return e.AppendTime, nil
		}
	}
	return 0, protocol.Errorf(protocol.CodeOffsetOutOfRange, "there is no offset %d", o)
}

// Appended implements consume.Partition.
func (p *Partition) Appended() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.appended
}

// Corrupt damages the batch that holds offset o.
func (p *Partition) Corrupt(o protocol.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.batches {
		if e.BaseOffset <= o && o < e.Next() {
			e.bytes[9] ^= math.MaxUint8
		}
	}
}

// SearchHistory visits the events of jobs.
func (p *Partition) SearchHistory(q *history.Query, visit history.Visitor) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.History.Search(q, visit)
}
