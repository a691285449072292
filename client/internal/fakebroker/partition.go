package fakebroker

import (
	"slices"
	"sort"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyqueue"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// partition is the log and the state machine that all nodes share. It is guarded by Cluster.mu.
type partition struct {
	keyQueue keyqueue.Queue

	c         *Cluster
	tp        protocol.TopicPartition
	leader    protocol.BrokerID
	st        state.State
	lost      chan struct{} // closed when the leadership ends
	appended  chan struct{} // closed when the log grows or the topic is deleted
	log       []storedBatch
	delivered int  // bytes of batches sent to consumers
	evicted   bool // see Cluster.Forget

	// The remaining fields are zero unless the partition is compacted.
	keys        *keyStore
	lagMillis   int64
	maintenance *time.Timer
}

type storedBatch struct {
	batch.Header
	bytes []byte
}

func newPartition(c *Cluster, tp protocol.TopicPartition, leader protocol.BrokerID) *partition {
	p := &partition{c: c, tp: tp, leader: leader, st: newState(1), lost: make(chan struct{}), appended: make(chan struct{})}
	p.notifyLeader()
	return p
}

func newState(epoch protocol.Epoch) state.State {
	st := state.New(10_000, 1000)
	st.Epoch = epoch
	beginOps(&st)
	return st
}

// beginOps makes all later operations part of one command of the newest version.
func beginOps(st *state.State) {
	var b state.Builder
	b.Reset(state.VersionRelease05, st.Epoch, 0)
	b.ConfirmTime()
	c, _ := state.Parse(b.Bytes()) // a command without operations is valid
	st.BeginOps(&c)
}

// lead ends the current leadership and begins another.
func (p *partition) lead(to protocol.BrokerID, epoch protocol.Epoch) {
	p.leader, p.st.Epoch = to, epoch
	close(p.lost)
	p.lost = make(chan struct{})
	p.notifyLeader()
}

// notLeader returns the error of a node that does not lead the partition.
func (p *partition) notLeader() *protocol.Error {
	e := protocol.Errorf(protocol.CodeNotLeader, "%s is led elsewhere", p.tp)
	if !p.c.cfg.Lagging {
		e.Leader, e.Epoch = p.leader, p.st.Epoch
	}
	return e
}

// do applies an operation.
func (p *partition) do(o state.Op) (r state.Result, _ error) {
	switch {
	case o.IsAppend():
		h, err := batch.ParseHeader(o.Payload())
		if err == nil {
			_, err = p.append(o.Payload(), h)
		}
		return r, err
	case o.ImportsLog():
		r = p.applyImport(o)
	case o.IsTransaction():
		r = p.applyTransaction(o)
	case o.ChangesKeys() && p.keys != nil:
		r = p.applyKeys(o)
	default:
		r = p.st.Apply(o)
	}
	if err := r.Err(o); err != nil {
		return r, err
	}
	return r, nil
}

// append appends a batch if it is the next in its producer's sequence, and returns its acknowledgement.
func (p *partition) append(b []byte, h batch.Header) (ack wire.ProduceAck, err error) {
	ack = wire.ProduceAck{BaseSequence: h.BaseSequence, Count: h.Count, Epoch: p.st.Epoch}
	var r state.Result
	var appended bool
	if p.keys == nil {
		r, appended = p.st.Append(&h, time.Now().UnixMilli())
	} else {
		var tombstones []byte
		r, appended, tombstones, err = p.st.AppendKeys(p.writableKeys(), b, &h, time.Now().UnixMilli())
		must(err)
		p.storeAll(tombstones)
		defer p.scheduleMaintenance()
	}
	if err := r.Err(state.Append(b)); err != nil {
		return ack, err
	}
	if appended {
		stamped := slices.Clone(b)
		batch.Stamp(stamped, h.BaseOffset, h.Epoch, h.AppendTime)
		p.store(h, stamped)
	}
	if ack.Rejected = r.Rejected(); ack.Rejected == 0 {
		ack.BaseOffset, ack.Duplicate = protocol.Offset(r.A), !appended
	}
	return ack, nil
}

// storeAll adds stamped batches to the log.
func (p *partition) storeAll(batches []byte) {
	for len(batches) > 0 {
		h, err := batch.ParseHeader(batches)
		must(err)
		p.store(h, batches[:h.Length:h.Length])
		batches = batches[h.Length:]
	}
}

// store adds a stamped batch to the log.
func (p *partition) store(h batch.Header, stamped []byte) {
	p.log = append(p.log, storedBatch{h, stamped})
	p.notifyAppended()
}

func (p *partition) notifyAppended() {
	close(p.appended)
	p.appended = make(chan struct{})
}

// start returns the first offset that can be read. The key index of a compacted partition covers all below the log.
func (p *partition) start() protocol.Offset {
	if p.keys != nil {
		return 0
	}
	return p.st.Start
}

// tailOffsetForTime returns the first offset in the log that was appended at or after ms.
func (p *partition) tailOffsetForTime(ms int64) protocol.Offset {
	for _, b := range p.log {
		if b.AppendTime >= ms {
			return b.BaseOffset
		}
	}
	return p.st.Next
}

// search returns the index of the first batch that ends after an offset.
func (p *partition) search(o protocol.Offset) int {
	return sort.Search(len(p.log), func(i int) bool { return p.log[i].Next() > o })
}

// truncate drops the whole batches below an offset.
func (p *partition) truncate(below protocol.Offset) {
	if n := p.search(below); n > 0 {
		p.st.Apply(state.SetStart(p.log[n-1].Next()))
		p.log = p.log[n:]
	}
}

// rebuildState derives the state from a log that ends at next. It keeps only the producers for which known is true,
// and only the cursors and policies of subscriptions.
func (p *partition) rebuildState(next protocol.Offset, known func(protocol.ProducerID) bool) {
	old := p.st
	p.st = newState(old.Epoch)
	for _, b := range p.log {
		if known(b.Producer) {
			p.st.Next = b.BaseOffset
			p.st.Append(&b.Header, b.AppendTime)
		}
	}
	p.st.Next, p.st.Keys = next, old.Keys
	p.st.Apply(state.SetStart(old.Start))
	for name, c := range old.Cursors() {
		p.restoreCursor(name, c)
	}
}

// failOverAtCommitLimit implements Config.CommitLimit, and reports whether the leader has changed.
func (p *partition) failOverAtCommitLimit() bool {
	limit := p.c.cfg.CommitLimit
	if limit == 0 || p.st.Epoch > 1 {
		return false
	}
	for name, c := range p.st.Cursors() {
		if c.Offset > limit {
			c.Offset = limit
			p.st.Apply(state.CursorDelete(name))
			p.restoreCursor(name, c)
			p.lead(p.leader%protocol.BrokerID(len(p.c.nodes))+1, p.st.Epoch+1)
			p.c.announce(p)
			return true
		}
	}
	return false
}

// restoreCursor gives c to a subscription that has no cursor.
func (p *partition) restoreCursor(name string, c state.Cursor) {
	p.st.Apply(state.CursorOpen(name, c.Offset))
	for range c.Activation {
		p.st.Apply(state.CursorActivate(name))
	}
	if c.Shared {
		p.st.Apply(state.QueueOpen(name, c.Offset, []byte(c.Policy)))
	}
}

// ageMillis returns how long ago the first record from an offset on was appended: at least 1, or 0 if there is none.
func (p *partition) ageMillis(o protocol.Offset) uint64 {
	if i := p.search(p.st.Gaps().Skip(o)); i < len(p.log) {
		return uint64(max(1, time.Now().UnixMilli()-p.log[i].AppendTime))
	}
	return 0
}
