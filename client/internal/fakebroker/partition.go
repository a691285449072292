package fakebroker

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// partition is a partition: its log and what the real state machine knows. Guarded by Cluster.mu.
type partition struct {
	c         *Cluster
	tp        protocol.TopicPartition
	leader    protocol.BrokerID
	st        state.State
	lost      chan struct{} // closed when the leader changes
	appended  chan struct{} // closed when the log grows
	log       [][]byte
	subs      map[string]*subscription
	queues    map[string]*queue
	delivered int // bytes
}

func newPartition(c *Cluster, tp protocol.TopicPartition, leader protocol.BrokerID) *partition {
	return &partition{
		c: c, tp: tp, leader: leader, st: newState(1),
		lost: make(chan struct{}), appended: make(chan struct{}), subs: make(map[string]*subscription), queues: make(map[string]*queue),
	}
}

func newState(epoch protocol.Epoch) state.State {
	st := state.New(10_000, 1000)
	st.Epoch = epoch
	return st
}

// lead gives the partition another leader.
func (p *partition) lead(to protocol.BrokerID, epoch protocol.Epoch) {
	p.leader, p.st.Epoch = to, epoch
	for _, s := range p.subs {
		s.reset()
	}
	for _, q := range p.queues {
		q.begin()
	}
	p.c.rouse(p.tp.Topic)
	close(p.lost)
	p.lost = make(chan struct{})
	for _, j := range p.c.joined {
		if j.open.Topic == p.tp.Topic && j.open.Broker == to {
			p.assign(j.open.Subscription)
		}
	}
}

// notLeader is what a node that does not lead says.
func (p *partition) notLeader() *protocol.Error {
	e := protocol.Errorf(protocol.CodeNotLeader, "%s is led elsewhere", p.tp)
	if !p.c.cfg.Lagging {
		e.Leader, e.Epoch = p.leader, p.st.Epoch
	}
	return e
}

// do applies an operation.
func (p *partition) do(o state.Op) (state.Result, error) {
	r := p.st.Apply(o)
	if err := r.Err(o); err != nil {
		return r, err
	}
	return r, nil
}

// append appends one batch if it is its turn.
func (p *partition) append(b []byte, h batch.Header) (offset protocol.Offset, duplicate bool, err error) {
	r, ok := p.st.Append(&h, time.Now().UnixMilli())
	if err := r.Err(state.Append(b)); err != nil {
		return 0, false, err
	}
	if ok {
		stamped := append([]byte(nil), b...)
		batch.Stamp(stamped, h.BaseOffset, h.Epoch, h.AppendTime)
		p.log = append(p.log, stamped)
		close(p.appended)
		p.appended = make(chan struct{})
		p.c.rouse(p.tp.Topic)
	}
	return protocol.Offset(r.A), !ok, nil
}

// truncate drops whole batches below an offset.
func (p *partition) truncate(below protocol.Offset) {
	for len(p.log) > 0 {
		h, err := batch.ParseHeader(p.log[0])
		if err != nil || h.Next() > below {
			return
		}
		p.log = p.log[1:]
		p.st.Apply(state.SetStart(h.Next()))
	}
}

// cut drops the batches from an offset on.
func (p *partition) cut(from protocol.Offset) {
	p.log = slices.DeleteFunc(p.log, func(b []byte) bool {
		h, err := batch.ParseHeader(b)
		return err == nil && h.BaseOffset >= from
	})
	p.rebuildState(from, func(protocol.ProducerID) bool { return true })
}

// rebuildState makes the state anew from a log that ends at next. It knows the producers for which known is true.
func (p *partition) rebuildState(next protocol.Offset, known func(protocol.ProducerID) bool) {
	old := p.st
	p.st = newState(old.Epoch)
	for _, b := range p.log {
		h, err := batch.ParseHeader(b)
		if err == nil && known(h.Producer) {
			p.st.Next = h.BaseOffset
			p.st.Append(&h, h.AppendTime)
		}
	}
	p.st.Next = next
	p.st.Apply(state.SetStart(old.Start))
	for name, c := range old.Cursors() {
		p.place(name, c)
	}
	for name, q := range p.queues {
		p.st.Apply(state.QueueOpen(name, old.Start, nil))
		q.begin()
	}
}

// place gives a subscription that has no cursor this one.
func (p *partition) place(name string, c state.Cursor) {
	p.st.Apply(state.CursorOpen(name, c.Offset))
	for range c.Activation {
		p.st.Apply(state.CursorActivate(name))
	}
}

// read returns whole batches from the one that holds from, at least one if there is any.
func (p *partition) read(from protocol.Offset, most int) ([]byte, protocol.Offset) {
	var out []byte
	at := from
	for _, b := range p.log {
		h, err := batch.ParseHeader(b)
		if err != nil || h.Next() <= from {
			continue
		}
		if len(out) > 0 && len(out)+len(b) > most {
			break
		}
		out = append(out, b...)
		at = h.Next()
	}
	return out, at
}

// offsetForTime finds the first batch that was appended at ms or later.
func (p *partition) offsetForTime(ms int64) protocol.Offset {
	for _, b := range p.log {
		if h, err := batch.ParseHeader(b); err == nil && h.AppendTime >= ms {
			return h.BaseOffset
		}
	}
	return p.st.Next
}

// waited returns how long ago the record at an offset was appended, in ms and at least 1; 0: there is none.
func (p *partition) waited(o protocol.Offset) uint64 {
	for _, b := range p.log {
		if h, err := batch.ParseHeader(b); err == nil && o < h.Next() {
			return uint64(max(1, time.Now().UnixMilli()-h.AppendTime))
		}
	}
	return 0
}
