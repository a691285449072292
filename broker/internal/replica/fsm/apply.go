package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// maxScratchBytes is the largest stamping buffer that is kept for the next Update.
const maxScratchBytes = 4 << 20

// chainedBytes is how much of a command enters the chain hash: all of an epoch-begin, and the head of any other.
const chainedBytes = 34

// scratch is memory for one running Update. Few apply workers serve many partitions, so it is shared by all machines.
type scratch struct {
	batch []byte                 // the copy that is stamped; Raft still holds the entry's bytes
	head  [batch.HeaderSize]byte // the stamped header of a linked batch
	word  [8]byte

	results []byte // of the entry's operations, as the chain hash has them
}

var scratches = sync.Pool{New: func() any { return new(scratch) }}

// applier applies the entries of one Update.
type applier struct {
	*storeBatch
	st         *state.State
	log        *seglog.Log
	scratch    *scratch
	transacted bool // an operation of a transaction was applied, so readers may have something to do
}

// apply applies one entry and sets its result. An error is fatal, because it means that this replica cannot reach the
// state of the others.
func (a *applier) apply(e *sm.Entry) error {
	if e.Index <= a.st.Applied {
		return fmt.Errorf("an entry at or below the applied index %d", a.st.Applied)
	}
	a.m.history.Advance(markOf(a.st), e.Index, recentMarks)
	a.beginLink(e)
	c, err := state.Parse(e.Cmd)
	switch {
	case errors.Is(err, state.ErrNewerCommand):
		return err
	case a.st.Ignores(&c):
		e.Result.Value, e.Result.Data = a.st.Fenced()
		a.st.Applied = e.Index
		return nil
	case err != nil:
		e.Result = sm.Result{Value: state.ValueMalformed}
	case c.ConcernsTimeline():
		e.Result = sm.Result{Value: state.ValueOK}
		if err := a.timeline(&c); err != nil {
			return err
		}
	case c.BeginsEpoch():
		e.Result.Value, e.Result.Data = a.st.BeginEpoch(&c)
		if err := a.injectedReuse(); err != nil {
			return err
		}
	case c.Epoch != a.st.Epoch:
		e.Result.Value, e.Result.Data = a.st.Fenced()
		if err := a.injectedOldEpoch(c); err != nil {
			return err
		}
	default:
		if e.Result, err = a.ops(&c, a.locate(e)); err != nil {
			return err
		}
	}
	a.endLink(e)
	a.st.Applied = e.Index
	return nil
}

// The chain hash: each entry adds a link SHA-256(previous link
//
// index
//
// first bytes of the command
//
// per operation its head and first bytes, for an appended batch its stamped header
//
// value
//
// data). A batch's header holds the CRC of its body, so that the link stands for the whole batch and costs the same for
// a small one and a large one. An operation that deletes keys adds the stamped header of their tombstones before its
// head, and one of a transaction likewise adds the stamped headers of the batches that it appends, as do an import and
// a timeline command. A command that the seal ignores adds no link. Brokers of different releases compare it, so its
// definition is frozen.

func (a *applier) beginLink(e *sm.Entry) {
	a.scratch.results = a.scratch.results[:0]
	a.m.chain.Reset()
	a.m.chain.Write(a.st.Hash[:])
	a.word(e.Index)
	a.m.chain.Write(e.Cmd[:min(len(e.Cmd), chainedBytes)])
}

func (a *applier) endLink(e *sm.Entry) {
	a.word(e.Result.Value)
	data := e.Result.Data
	if e.Result.Value == state.ValueOK && len(a.scratch.results) > 0 {
		data = a.scratch.results
	}
	a.m.chain.Write(data)
	a.m.chain.Sum(a.st.Hash[:0])
}

func (a *applier) word(v uint64) {
	binary.BigEndian.PutUint64(a.scratch.word[:], v)
	a.m.chain.Write(a.scratch.word[:])
}

// ops applies the operations of a command. disk is the command's place in the Raft log, and has no name if the command
// cannot be linked.
func (a *applier) ops(c *state.Command, disk storefs.Extent) (sm.Result, error) {
	a.st.History.UseStore(a.storeBatch)
	a.st.BeginOps(c)
	data, start := make([]byte, 0, c.Ops*state.ResultSize), a.st.Start
	disk.Offset, disk.Length = disk.Offset+int64(c.HeaderSize), 0
	for o, head, ok := c.Next(); ok; o, head, ok = c.Next() {
		disk.Offset, disk.Length = disk.Offset+disk.Length+int64(len(head)), int64(len(o.Payload()))
		r, chained, err := a.op(o, c.TimeMs, disk)
		if err != nil {
			return sm.Result{}, err
		}
		a.m.chain.Write(head)
		a.m.chain.Write(chained[:min(len(chained), batch.HeaderSize)])
		data, a.scratch.results = r.AppendTo(data), r.Chained().AppendTo(a.scratch.results)
		a.m.first.Store(uint64(a.st.First()))
		if a.st.Start != start { // readers must not take a deletion for compaction
			start = a.st.Start
			if err := a.log.SetStart(start); err != nil {
				return sm.Result{}, err
			}
		}
	}
	return sm.Result{Value: state.ValueOK, Data: data}, a.endHistory()
}

// op applies one operation, whose payload is stored at disk. chained is what enters the chain hash, and is valid until
// the next call.
func (a *applier) op(o state.Op, leaderMs int64, disk storefs.Extent) (r state.Result, chained []byte, err error) {
	b := o.Payload()
	if !o.IsAppend() {
		if o.ChangesKeys() {
			r, err = a.changeKeys(o, leaderMs)
			return r, b, err
		}
		if o.IsTransaction() {
			r, err = a.transaction(o, leaderMs)
			return r, b, err
		}
		if o.ImportsLog() {
			r, err = a.importLog(o, leaderMs)
			return r, b, err
		}
		return a.st.Apply(o), b, nil
	}
	// The broker checked the batch when it accepted it. It is checked again, because one bad batch in the log would
	// make every read of it fail, on every replica, until retention removes it.
	h, err := batch.Check(b, protocol.MaxBatchBytesLimit)
	if err != nil {
		return state.Result{Code: codeOf(err)}, b, nil
	}
	var ok bool
	if a.st.Keys.Compacted {
		r, ok, err = a.appendKeys(b, &h, leaderMs)
	} else {
		r, ok = a.st.Append(&h, leaderMs)
	}
	if !ok || err != nil {
		return r, b, err
	}
	a.m.countAppended(&h)
	if header, ok, err := a.link(b, &h, leaderMs, disk); ok || err != nil {
		return r, header, err
	}
	stamped := append(a.scratch.batch[:0], b...)
	if cap(stamped) <= maxScratchBytes {
		a.scratch.batch = stamped
	}
	batch.Stamp(stamped, h.BaseOffset, h.Epoch, h.AppendTime)
	return r, stamped, a.log.AppendAt(stamped, h, leaderMs)
}

// appendStamped appends the batches that an operation other than an append has returned, and adds them to the chain.
func (a *applier) appendStamped(batches []byte, leaderMs int64) error {
	for len(batches) > 0 {
		h, err := batch.ParseHeader(batches)
		if err != nil {
			return err
		}
		a.m.chain.Write(batches[:batch.HeaderSize])
		if err := a.log.AppendAt(batches[:h.Length], h, leaderMs); err != nil {
			return err
		}
		a.m.countAppended(&h)
		batches = batches[h.Length:]
	}
	return nil
}

func (m *Machine) countAppended(h *batch.Header) {
	if m.applied.Load() >= m.replaysTo.Load() && !h.Sparse {
		m.appendedRecords.Add(uint64(h.Count))
		m.appendedBytes.Add(uint64(h.Length))
	}
}

// codeOf returns the code for a batch that was refused.
func codeOf(err error) protocol.Code {
	if perr, ok := errors.AsType[*protocol.Error](err); ok {
		return perr.Code
	}
	return protocol.CodeCorruptBatch
}
