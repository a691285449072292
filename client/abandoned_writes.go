package client

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// maxWithdrawals bounds the abandoned transactions that a client withdraws at once. The others wait.
const maxWithdrawals = 32

// abandonedWrites holds the keys with a write that its caller has given up, but that may still take effect. The
// client's producers and transactions reach a partition on different streams, so they wait here before they write such
// a key.
type abandonedWrites struct {
	count atomic.Int64 // of writes; it saves the lock while there are none

	mu    sync.Mutex // guards the following
	keys  map[transactionKey]*abandonedKey
	slots chan struct{} // has a token for each transaction that is being withdrawn; set once, by the first add
}

type abandonedKey struct {
	writes  int
	by      *Producer     // nil unless all the writes are this producer's
	settled chan struct{} // closed when writes reaches 0
}

// add counts a write of each key. The producer is nil for a transaction.
func (a *abandonedWrites) add(by *Producer, keys ...transactionKey) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.keys == nil {
		a.keys, a.slots = make(map[transactionKey]*abandonedKey), make(chan struct{}, maxWithdrawals)
	}
	for _, key := range keys {
		if a.keys[key] == nil {
			a.keys[key] = &abandonedKey{by: by, settled: make(chan struct{})}
		}
		if a.keys[key].by != by {
			a.keys[key].by = nil
		}
		a.keys[key].writes++
	}
	a.count.Add(int64(len(keys)))
}

func (a *abandonedWrites) remove(keys ...transactionKey) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, key := range keys {
		k := a.keys[key]
		k.writes--
		if k.writes == 0 {
			close(k.settled)
			delete(a.keys, key)
		}
	}
	a.count.Add(-int64(len(keys)))
}

// pending returns a channel that is closed when no abandoned write of a key can overtake a new one, or nil if none can.
// A producer need not wait for its own writes, because it sends nothing until it has withdrawn them.
func (a *abandonedWrites) pending(writer *Producer, key transactionKey) <-chan struct{} {
	if a.count.Load() == 0 {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if k := a.keys[key]; k != nil && (writer == nil || k.by != writer) {
		return k.settled
	}
	return nil
}

// await waits until a transaction may write a key.
func (a *abandonedWrites) await(ctx context.Context, key transactionKey) error {
	settled := a.pending(nil, key)
	if settled == nil {
		return nil
	}
	select {
	case <-settled:
		return nil
	case <-ctx.Done():
		return errEarlierWrite(contextErr(ctx))
	}
}

// awaitAbandoned waits until the producer may write a key, but no longer than it would for buffer space.
func (p *Producer) awaitAbandoned(ctx context.Context, key []byte) error {
	if p.c.abandoned.count.Load() == 0 { // this saves copying the key
		return nil
	}
	settled := p.c.abandoned.pending(p, transactionKey{p.topicID, string(key)})
	var blocked <-chan time.Time
	switch {
	case settled == nil:
		return nil
	case p.cfg.maxBlock < 0 || inSendCallback(): // a callback may occupy the goroutine that withdraws the write
		return errEarlierWrite(ErrBusy)
	case p.cfg.maxBlock > 0:
		blocked = time.After(p.cfg.maxBlock)
	}
	select {
	case <-settled:
		return nil
	case <-blocked:
		return errEarlierWrite(ErrBusy)
	case <-p.ctx.Done():
		return context.Cause(p.ctx)
	case <-ctx.Done():
		return errEarlierWrite(contextErr(ctx))
	}
}

func errEarlierWrite(cause error) error {
	return fmt.Errorf("%w (the brokers have not confirmed the end of an earlier write of the key)", cause)
}

// withdrawTransaction settles, in the background, a transaction that writes keys and whose outcome is unknown.
//
// It sends a transaction that cannot commit under the same number. If that arrives first, the coordinator takes the
// original for a repeat. Otherwise the answer waits for the decision on the original, which has locked its keys by
// then.
func (c *Client) withdrawTransaction(s transactionSession, keys []transactionKey, partitionOfFirst protocol.Partition) {
	c.abandoned.add(nil, keys...)
	substitute := &wire.CommitTransaction{Session: s.id, Sequence: s.sequence, Parts: []wire.TransactionPart{{
		Topic: keys[0].topic, Partition: partitionOfFirst,
		Checks: []wire.KeyCheck{{Key: []byte(keys[0].key), Revision: math.MaxUint64}},
	}}}
	go func() { // Commit returns when the client is closed
		defer c.abandoned.remove(keys...)
		ctx, cancel := context.WithTimeout(context.Background(), protocol.MaxTransactionRetryMillis*time.Millisecond)
		defer cancel()
		c.abandoned.slots <- struct{}{}
		defer func() { <-c.abandoned.slots }()
		_, _, _ = c.cluster.Commit(ctx, substitute, s.coordinator) // no broker holds the original beyond the timeout
	}()
}
