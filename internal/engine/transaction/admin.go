package transaction

import (
	"context"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// List returns the oldest open transaction of each ID in a partition of the transactions topic, or all its IDs, in no
// order. The caller must not change their partitions.
func (c *Coordinator) List(ctx context.Context, p protocol.Partition, all bool) (found []wire.TransactionInfo, err error) {
	s, err := c.stores.Get(ctx, p)
	if err != nil {
		return nil, err
	}
	s.awaitNativeCommits(ctx)
	s.each(all, func(t *entry) {
		if all {
			found = append(found, t.TransactionInfo)
		} else {
			found = append(found, t.oldest())
		}
	})
	return found, s.Confirm(ctx)
}

// awaitNativeCommits waits briefly for the transactions that their clients already regard as finished.
func (s *store) awaitNativeCommits(ctx context.Context) {
	var pending []<-chan struct{}
	s.each(false, func(t *entry) {
		if t.Native && t.committed() {
			pending = append(pending, t.completed)
		}
	})
	ctx, cancel := context.WithTimeout(ctx, ListWait)
	defer cancel()
	for _, completed := range pending {
		_ = s.Await(ctx, completed) // otherwise the transaction is listed
	}
}

// Describe returns an ID, or CodeNotFound.
func (c *Coordinator) Describe(ctx context.Context, by Caller, id string) (info wire.TransactionInfo, err error) {
	err = c.update(ctx, by, id, func(t *entry) error {
		if info = t.TransactionInfo; !t.exists() {
			return protocol.Errorf(protocol.CodeNotFound, "there is no transactional ID %.255q", id)
		}
		return nil
	})
	return info, err
}

// Abort aborts the ongoing transaction of an ID. It succeeds if the latest transaction has been aborted already.
func (c *Coordinator) Abort(ctx context.Context, id string) error {
	return c.update(ctx, Caller{}, id, func(t *entry) error {
		switch {
		case t.State == wire.TransactionOngoing:
			t.abort(protocol.Errorf(protocol.CodeTransactionAborted, "an operator has aborted the transaction"))
		case t.State == wire.TransactionPrepareCommit:
			return protocol.Errorf(protocol.CodeInvalidTransactionState, "the transaction is committed, and ends when all its partitions are available")
		case !t.aborted():
			return protocol.Errorf(protocol.CodeNotFound, "transactional ID %.255q has no open transaction", id)
		}
		return nil
	})
}

// Check reports whether the coordinator will still end a transaction. If it will not, a partition that has the
// transaction open must abort it; see invariant 3.
func (c *Coordinator) Check(ctx context.Context, producer protocol.ProducerID, number uint64) (out wire.CheckTransactionOK, err error) {
	s, err := c.stores.Get(ctx, PartitionOfProducer(producer))
	if err != nil {
		return out, err
	}
	s.each(false, func(t *entry) {
		if t.Writer == producer && t.Number == number {
			t.abortIfStale()
			out.Open, out.Committed = true, t.committed()
		} else if d := t.Predecessor; d != nil && d.Writer == producer && d.Number == number {
			out.Open, out.Committed = true, d.State == wire.TransactionPrepareCommit
		}
	})
	return out, s.Confirm(ctx)
}
