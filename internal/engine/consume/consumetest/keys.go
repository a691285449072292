package consumetest

import (
	"context"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/keyqueue"
	"github.com/trunkline/trunkline/internal/engine/keyscan"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// NewCompacted returns an empty compacted partition that is led in epoch 1. SetStart compacts it.
func NewCompacted(cfg keyindex.Config) *Partition {
	p := New()
	p.apply(state.KeysConfigure(cfg))
	return p
}

// apply applies an operation at the time given to SetTime.
func (p *Partition) apply(o state.Op) state.Result {
	if o.IsAppend() {
		b := slices.Clone(o.Payload())
		h, _ := batch.ParseHeader(b) // a test has built it
		r, ok, _ := p.admit(b, &h)   // the result has the error's code
		if ok {
			batch.Stamp(b, h.BaseOffset, h.Epoch, h.AppendTime)
			p.store(h, b)
		}
		return r
	}
	apply := p.st.ApplyKeys
	switch {
	case o.IsTransaction():
		apply = p.st.ApplyTransaction
		defer p.notify()
	case !o.ChangesKeys():
		return p.st.Apply(o)
	}
	r, batches, err := apply(&p.keys, o, p.time)
	if err != nil {
		panic(err) // a store in memory does not fail
	}
	p.storeAll(batches)
	return r
}

// storeAll appends stamped batches to the log.
func (p *Partition) storeAll(batches []byte) {
	for h, err := batch.ParseHeader(batches); err == nil; h, err = batch.ParseHeader(batches) {
		p.store(h, batches[:h.Length:h.Length])
		batches = batches[h.Length:]
	}
}

// KeyQueue implements keyserver.Partition.
func (p *Partition) KeyQueue() *keyqueue.Queue { return &p.keyQueue }

// AgreedTime implements keyserver.Partition with the time given to SetTime.
func (p *Partition) AgreedTime() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.time
}

// ConfirmTime is SetTime with a time on which the brokers agree, so that the next write ends the keys that are due.
func (p *Partition) ConfirmTime(ms int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var b state.Builder
	b.Reset(state.VersionSafeguards, p.st.Epoch, ms)
	b.ConfirmTime()
	c, err := state.Parse(b.Bytes())
	if err != nil {
		panic(err) // this package has built the command
	}
	p.time = ms
	p.st.BeginOps(&c)
}

// LockHolders implements keyserver.Partition.
func (p *Partition) LockHolders(keys state.KeySet) []state.LockHolder {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.LockHolders(keys)
}

// Write appends the records as one compressed batch, and returns its first offset.
func (p *Partition) Write(records ...batch.Record) protocol.Offset {
	b := batch.NewBuilder(batch.S2)
	for _, r := range records {
		if err := b.Add(r); err != nil {
			panic(err)
		}
	}
	out, err := b.Build(nil, 0, 0, p.nextSequence(0))
	if err != nil {
		panic(err)
	}
	first, _, err := p.Put(out)
	if err != nil {
		panic(err)
	}
	return first
}

// Compacted implements consume.Partition.
func (p *Partition) Compacted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.Keys.Compacted
}

// ViewKeys implements consume.Partition. Unlike a real partition, it holds up writers during the call.
func (p *Partition) ViewKeys(read func(*keyindex.View) error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return protocol.Errorf(protocol.CodeUnavailable, "closed")
	}
	v, err := keyindex.NewView(&p.keys)
	if err != nil {
		return err
	}
	return read(v)
}

// TailStart implements consume.Partition.
func (p *Partition) TailStart() protocol.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.Start
}

// Barrier implements consume.Partition. It fails as FailWith says for "barrier".
func (p *Partition) Barrier(context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fail("barrier")
}

// Current implements consume.Partition.
func (*Partition) Current() (<-chan struct{}, bool) { return nil, true }

// FilterIndex implements consume.Partition.
func (p *Partition) FilterIndex() *keyscan.Index {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.filterIndex == nil {
		p.filterIndex = keyscan.NewIndex(nil, nil)
	}
	return p.filterIndex
}
