package backend

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/engine/transaction"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// orphanInterval is how often leaders look for transactions that no coordinator will end.
const orphanInterval = 10 * time.Second

func (b *Backend) newTransactions() *transaction.Coordinator {
	apply := func(speculative bool) func(context.Context, protocol.TopicPartition, state.Op) error {
		return func(ctx context.Context, to protocol.TopicPartition, o state.Op) error {
			r := &wire.ApplyTransaction{Topic: to.Topic, Partition: to.Partition, Operation: o.Encode(), Speculative: speculative}
			_, err := b.askLeader(ctx, to, &wire.Request{ApplyTransaction: r})
			return err
		}
	}
	return transaction.New(transaction.Config{
		Now: b.cfg.TransactionTime, Log: b.cfg.Log, Registerer: b.cfg.Registerer, Offline: b.offline, MaxTimeout: b.cfg.MaxTransactionTimeout,
		Partition: b.cfg.InternalReplicas(protocol.TransactionsTopic), Budgets: b.cfg.Budgets, Tenancy: b.tenancy,
		Generation: b.cfg.Meta.Generation,
		Compacted: func(id protocol.TopicID) bool {
			t := b.findTopic(TopicRef{ID: id})
			return t != nil && t.Config.Compacted
		},
		Apply: apply(false), Speculate: apply(true),
	})
}

// awaitTopicCommits is a brief [transaction.Resolver.AwaitCommits] for all partitions of a topic.
func (b *Backend) awaitTopicCommits(ctx context.Context, topic protocol.TopicID) {
	if b.cfg.transactionsTopic() == nil {
		return
	}
	var all []transaction.Participant
	// The caller reports a missing topic.
	_ = b.eachPartition(topic, func(tp protocol.TopicPartition) {
		if p, ok := b.cfg.Partitions.Partition(tp); ok {
			all = append(all, p)
		}
	})
	ctx, cancel := context.WithTimeout(ctx, transaction.ListWait)
	defer cancel()
	b.resolver.AwaitCommits(ctx, all...)
}

// awaitCommits is [transaction.Resolver.AwaitCommits] for a partition that this broker may not have.
func (b *Backend) awaitCommits(ctx context.Context, topic protocol.TopicID, partition protocol.Partition) {
	if part, ok := b.cfg.Partitions.Partition(protocol.TopicPartition{Topic: topic, Partition: partition}); ok {
		b.resolver.AwaitCommits(ctx, part)
	}
}

// offline returns an error if a partition has no live leader, and too few live replicas to elect one.
func (b *Backend) offline(tp protocol.TopicPartition) error {
	t := b.findTopic(TopicRef{ID: tp.Topic})
	if t == nil || int64(tp.Partition) >= int64(len(t.Partitions)) { // this broker's metadata may be behind
		return nil
	}
	alive := func(id protocol.BrokerID) bool { return id == b.cfg.Self || id != 0 && b.cfg.Alive(id) }
	replicas, live := t.Partitions[tp.Partition].Replicas, 0
	for _, id := range replicas {
		if alive(id) {
			live++
		}
	}
	if 2*live > len(replicas) {
		return nil
	}
	if leader, _ := b.cfg.Leaders.Leader(tp); alive(leader) { // not all replicas vote during a move
		return nil
	}
	return protocol.Errorf(protocol.CodeUnavailable, "partition %d of topic %q is offline: %d of its %d replicas are on live brokers",
		tp.Partition, t.Name, live, len(replicas))
}

// transactionsTopic returns the transactions topic, or nil.
func (c *Config) transactionsTopic() *wire.TopicInfo {
	return c.InternalTopic(protocol.TransactionsTopic)
}

func describeTransaction(id string) string { return fmt.Sprintf("transactional ID %.255q", id) }

// askCoordinator is askLeader for a partition of the transactions topic.
func (b *Backend) askCoordinator(ctx context.Context, p protocol.Partition, req *wire.Request) (*wire.Response, error) {
	if b.cfg.transactionsTopic() == nil {
		if err := b.cfg.Meta.Sync(ctx); err != nil {
			return nil, protocol.Errorf(protocol.CodeUnavailable, "this broker cannot tell now whether the cluster has transactions")
		}
	}
	t := b.cfg.transactionsTopic()
	if t == nil {
		return nil, protocol.Errorf(protocol.CodeNotFound, "the cluster has never had a transaction")
	}
	return b.askLeader(ctx, protocol.TopicPartition{Topic: t.ID, Partition: p}, req)
}

func (b *Backend) applyTransaction(ctx context.Context, r *wire.ApplyTransaction) error {
	o, ok := state.DecodeTransaction(r.Operation)
	if !ok {
		return protocol.Errorf(protocol.CodeInvalidRequest, "the operation does not belong to a transaction")
	}
	part, err := b.cfg.Find(protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition})
	if err == nil && r.Speculative && o.Prepares() {
		err = transaction.CheckSpeculation(part)
	}
	switch {
	case err != nil:
		return err
	case o.Prepares():
		return b.resolver.Prepare(ctx, part, o)
	case r.Speculative:
		return b.resolver.QueueCommit(part, o)
	}
	return b.resolver.End(ctx, part, o)
}

// checkTransaction asks the coordinator of a transaction what has become of it.
func (b *Backend) checkTransaction(ctx context.Context, t state.Transaction) (*wire.CheckTransactionOK, error) {
	check := &wire.Request{CheckTransaction: &wire.CheckTransaction{Producer: t.Producer, Number: t.Number}}
	resp, err := b.askCoordinator(ctx, transaction.PartitionOfProducer(t.Producer), check)
	if err != nil {
		return nil, err
	}
	return resp.CheckTransaction, nil
}

// abortOrphans ends the transactions that are open in a partition although their coordinator has finished with them.
// A wrong clock or a recovery with data loss leaves such a transaction, which would hold up readers for ever.
func (b *Backend) abortOrphans(ctx context.Context) {
	// checked has the generation in which all of a partition's transactions were last checked.
	var checked map[protocol.TopicPartition]uint32
	wait.Every(ctx, orphanInterval, func() {
		if b.cfg.transactionsTopic() == nil {
			return
		}
		before, generation := checked, b.cfg.Meta.Generation()
		checked = map[protocol.TopicPartition]uint32{}
		for t := range b.cfg.Meta.Metadata().Topics() {
			for _, p := range t.Partitions {
				tp := protocol.TopicPartition{Topic: t.ID, Partition: p.Partition}
				part, hosted := b.cfg.Partitions.Partition(tp)
				if !hosted {
					continue
				}
				recovered := before[tp] < generation
				finished := b.abortOrphansOf(ctx, tp, part, recovered)
				if finished && generation > 0 {
					checked[tp] = generation
				}
			}
		}
	})
}

// abortOrphansOf checks the overdue transactions of a partition that this broker leads, or all of them. It reports
// whether it has dealt with each.
func (b *Backend) abortOrphansOf(ctx context.Context, tp protocol.TopicPartition, part Partition, all bool) bool {
	if _, _, leads := part.Leading(); !leads {
		return false
	}
	b.resolver.Adopt(part) // a prepare may be applied long after its request has ended
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	finished := true
	for _, t := range part.OpenTransactions() {
		if !all && b.cfg.TransactionTime().UnixMilli() <= t.Deadline {
			continue
		}
		status, err := b.checkTransaction(ctx, t.Transaction)
		now, open := part.OpenTransaction(t.Producer)
		stillOpenHere := open && now.Number == t.Number
		if err == nil && !status.Open && stillOpenHere {
			_, err = part.Do(ctx, state.TransactionEndMarked(t.Transaction, false))
			b.cfg.Log.Warn("aborting a transaction that its coordinator does not know", "partition", tp, "producer", t.Producer, "err", err)
		}
		finished = finished && err == nil
	}
	return finished
}
