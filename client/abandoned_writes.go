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
// client's buckets and transactions reach a partition on different streams, so they wait here before they write such a
// key.
type abandonedWrites struct {
	count atomic.Int64 // of writes; it saves the lock while there are none

	mu    sync.Mutex // guards the following
	keys  map[transactionKey]*abandonedKey
	slots chan struct{} // has a token for each transaction that is being withdrawn; set once, by the first add
}

type abandonedKey struct {
	writes  int
	settled chan struct{} // closed when writes reaches 0
}

func (a *abandonedWrites) add(keys ...transactionKey) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.keys == nil {
		a.keys, a.slots = make(map[transactionKey]*abandonedKey), make(chan struct{}, maxWithdrawals)
	}
	for _, key := range keys {
		if a.keys[key] == nil {
			a.keys[key] = &abandonedKey{settled: make(chan struct{})}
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

// await waits until no abandoned write of a key can overtake a new one. The channel closed may be nil.
func (a *abandonedWrites) await(ctx context.Context, closed <-chan struct{}, key transactionKey) error {
	if a.count.Load() == 0 {
		return nil
	}
	a.mu.Lock()
	k := a.keys[key]
	a.mu.Unlock()
	if k == nil {
		return nil
	}
	select {
	case <-k.settled:
		return nil
	case <-closed:
		return ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("%w (the brokers have not confirmed the end of an earlier write of the key)", contextErr(ctx))
	}
}

// withdrawTransaction settles, in the background, a transaction that writes keys and whose outcome is unknown.
//
// It sends a transaction that cannot commit under the same number. If that arrives first, the coordinator takes the
// original for a repeat. Otherwise the answer waits for the decision on the original, which has locked its keys by
// then.
func (c *Client) withdrawTransaction(s transactionSession, keys []transactionKey, partitionOfFirst protocol.Partition) {
	c.abandoned.add(keys...)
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
