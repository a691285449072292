package consumetest

import (
	"context"
	"math"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// End returns the offset of the next record.
func (p *Partition) End() protocol.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.Next
}

// Prepare is Do for a state.TransactionPrepare.
func (p *Partition) Prepare(ctx context.Context, o state.Op) error {
	_, err := p.Do(ctx, o)
	return err
}

// Begin opens the transaction of a producer with a part, to which it adds one batch of the records.
func (p *Partition) Begin(id protocol.ProducerID, part wire.TransactionPart, records ...batch.Record) error {
	if len(records) > 0 {
		b := batch.NewBuilder(batch.None)
		for _, r := range records {
			if err := b.Add(r); err != nil {
				return err
			}
		}
		raw, err := b.Build(nil, 0, 0, 0)
		if err != nil {
			return err
		}
		part.Batches = [][]byte{raw}
	}
	return p.Prepare(context.Background(), state.TransactionPrepare(transactionOf(id), 1, &part))
}

// Finish commits or aborts the transaction that Begin has opened.
func (p *Partition) Finish(id protocol.ProducerID, commit bool) error {
	_, err := p.Do(context.Background(), state.TransactionEnd(transactionOf(id), commit))
	return err
}

func transactionOf(id protocol.ProducerID) state.Transaction {
	return state.Transaction{Producer: id, Number: 1, Deadline: math.MaxInt64}
}

// Transactional reports whether the partition has seen a transaction.
func (p *Partition) Transactional() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.UsesTransactions()
}

// SkipAborted is [state.State.SkipAborted].
func (p *Partition) SkipAborted(o protocol.Offset) protocol.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.SkipAborted(o)
}

// AbortedRanges is [state.State.AbortedRanges].
func (p *Partition) AbortedRanges() (count int, end protocol.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.AbortedRanges()
}

// OpenTransaction returns the open transaction of a producer.
func (p *Partition) OpenTransaction(id protocol.ProducerID) (state.OpenTransaction, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.OpenTransaction(id)
}

// OpenTransactions returns all open transactions.
func (p *Partition) OpenTransactions() []state.OpenTransaction {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.OpenTransactions()
}

// JobAcks returns the jobs of a shared subscription that transactions acknowledge.
func (p *Partition) JobAcks(subscription string) map[protocol.Offset]bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.st.JobAcks(subscription)
}
