package fakebroker

import (
	"context"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/keyscan"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// replica is one node's view of a shared partition. It commits every operation at once. Its methods lock Cluster.mu.
type replica struct {
	p    *partition
	node protocol.BrokerID
}

func (c *Cluster) replica(node protocol.BrokerID, tp protocol.TopicPartition) (replica, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p, err := c.partition(tp)
	return replica{p, node}, err == nil
}

func (r replica) lock() (unlock func()) {
	r.p.c.mu.Lock()
	return r.p.c.mu.Unlock
}

// Leading implements consume.Partition.
func (r replica) Leading() (protocol.Epoch, <-chan struct{}, bool) {
	defer r.lock()()
	return r.p.st.Epoch, r.p.lost, r.p.leader == r.node
}

// commit applies an operation if the node leads, and unless lost is nil, only under the leadership that lost ends.
func (r replica) commit(lost <-chan struct{}, o state.Op) (state.Result, error) {
	defer r.lock()()
	if r.p.leader != r.node || lost != nil && lost != r.p.lost {
		return state.Result{}, r.p.notLeader()
	}
	result, err := r.p.do(o)
	if r.p.failOverAtCommitLimit() {
		return state.Result{}, r.p.notLeader()
	}
	return result, err
}

// Do implements consume.Partition.
func (r replica) Do(_ context.Context, o state.Op) (state.Result, error) { return r.commit(nil, o) }

// DoAtomic implements queue.AtomicPartition.
func (r replica) DoAtomic(_ context.Context, ops ...state.Op) (last state.Result, err error) {
	defer r.lock()()
	for _, o := range ops {
		last, err = r.p.do(o)
	}
	return last, err
}

// QueueStats implements queue.AtomicPartition.
func (r replica) QueueStats(subscription string) (state.QueueStats, bool) {
	defer r.lock()()
	return r.p.st.QueueStats(subscription)
}

// Propose implements consume.Partition.
func (r replica) Propose(o state.Op, done func(state.Result, error)) { done(r.commit(nil, o)) }

// ProposeIn implements queue.Partition.
func (r replica) ProposeIn(lost <-chan struct{}, o state.Op, _ bool, done func(state.Result, error)) {
	done(r.commit(lost, o))
}

// Cursor implements consume.Partition.
func (r replica) Cursor(subscription string) (state.Cursor, bool) {
	defer r.lock()()
	return r.p.st.Cursor(subscription)
}

// Cursors implements queue.Partition.
func (r replica) Cursors() map[string]state.Cursor {
	defer r.lock()()
	return r.p.st.Cursors()
}

// Queue implements queue.Partition.
func (r replica) Queue(subscription string) (*state.Queue, bool) {
	defer r.lock()()
	return r.p.st.Queue(subscription)
}

// QueueProgress implements queue.Partition.
func (r replica) QueueProgress(subscription string, a protocol.Activation) (state.QueueProgress, bool) {
	defer r.lock()()
	return r.p.st.QueueProgress(subscription, a)
}

// Ready implements consume.Partition.
func (replica) Ready() error { return nil }

// Current implements consume.Partition. All replicas share one log, so none falls behind.
func (replica) Current() (<-chan struct{}, bool) { return nil, true }

// Bounds implements consume.Partition.
func (r replica) Bounds() (start, next protocol.Offset) {
	defer r.lock()()
	return r.p.start(), max(r.p.start(), r.p.st.Stable())
}

// Appended implements consume.Partition.
func (r replica) Appended() <-chan struct{} {
	defer r.lock()()
	return r.p.appended
}

// Compacted implements consume.Partition.
func (r replica) Compacted() bool {
	defer r.lock()()
	return r.p.st.Keys.Compacted
}

// Gaps implements consume.Partition.
func (r replica) Gaps() protocol.Gaps {
	defer r.lock()()
	return r.p.st.Gaps()
}

// TailStart implements consume.Partition.
func (r replica) TailStart() protocol.Offset {
	defer r.lock()()
	return r.p.st.Start
}

// ViewKeys implements consume.Partition.
func (r replica) ViewKeys(read func(*keyindex.View) error) error {
	keys, err := r.pinKeys()
	if err != nil {
		return err
	}
	defer func() {
		defer r.lock()()
		keys.views--
	}()
	v, err := keyindex.NewView(keys.rows)
	must(err)
	return read(v)
}

// pinKeys returns the key index, which does not change until the caller has decremented its views.
func (r replica) pinKeys() (*keyStore, error) {
	defer r.lock()()
	if _, err := r.p.c.partition(r.p.tp); err != nil {
		return nil, err
	}
	if r.p.keys == nil {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "the partition is not compacted")
	}
	r.p.keys.views++
	return r.p.keys, nil
}

// ReadIndex implements keyserver.Partition. A node that is stopped or cut off has no majority.
func (r replica) ReadIndex(context.Context) error {
	defer r.lock()()
	if n := r.p.c.nodes[r.node]; r.p.leader != r.node || n.cutOff || n.stopped.Load() {
		return r.p.notLeader()
	}
	return nil
}

// Barrier implements consume.Partition. All nodes share one state, so none of them lags.
func (replica) Barrier(context.Context) error { return nil }

// Read implements consume.Partition.
func (r replica) Read(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error) {
	defer r.lock()()
	if _, err := r.p.c.partition(r.p.tp); err != nil {
		return dst, err
	}
	if from < r.p.start() || from > r.p.st.Next {
		return dst, errOutOfRange(from, r.p.start(), r.p.st.Next)
	}
	if from < r.p.st.Start {
		return r.p.view().Read(from, r.p.st.Start, maxBytes, dst)
	}
	first, limit := len(dst), len(dst)+maxBytes
	for i, b := range r.p.log[r.p.search(from):] {
		if i > 0 && len(dst)+len(b.bytes) > limit {
			break
		}
		dst = append(dst, b.bytes...)
	}
	if r.p.st.UsesTransactions() {
		return r.p.st.FilterCommitted(dst, first, from)
	}
	return dst, nil
}

// OffsetForTime implements consume.Partition.
func (r replica) OffsetForTime(ms int64) (protocol.Offset, error) {
	defer r.lock()()
	first := r.p.tailOffsetForTime(ms)
	if r.p.keys == nil {
		return first, nil
	}
	err := r.p.view().Records(0, r.p.st.Start, func(rec *keyindex.Record) bool {
		if rec.AppendTime >= ms {
			first = rec.Offset
		}
		return rec.AppendTime < ms
	})
	return first, err
}

func errOutOfRange(o, start, next protocol.Offset) error {
	return protocol.Errorf(protocol.CodeOffsetOutOfRange, "offset %d is outside the log, which holds %d to %d", o, start, next)
}

// FilterIndex returns nil, because the logs of tests are short.
func (replica) FilterIndex() *keyscan.Index { return nil }

// SearchHistory implements queue.Partition.
func (r replica) SearchHistory(q *history.Query, visit history.Visitor) error {
	defer r.lock()()
	return r.p.st.History.Search(q, visit)
}
