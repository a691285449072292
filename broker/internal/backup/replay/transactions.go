package replay

import (
	"cmp"
	"fmt"

	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// decisionIndex is the Raft index at which open transactions are ended. It is on no history of an archive, so a later
// replay into the same directory does not continue from that state.
const decisionIndex = 1 << 62

// EndTransactions does what the coordinators would do after a restore, for replicas that will only be exported.
// Config.Select must include the transactions topic. Only Finish or Close may follow.
func (r *Replayer) EndTransactions() error {
	if !r.exact {
		return errNoCut
	}
	committed, err := r.committedTransactions()
	if err != nil {
		return err
	}
	for _, g := range r.groups {
		m := g.partition
		if len(m.OpenTransactions()) == 0 {
			continue
		}
		if err := m.ApplyArchived([]archive.Entry{{Index: decisionIndex, Cmd: state.Unseal()}}); err != nil {
			return err
		}
		var b state.Builder
		epoch, _ := m.Leader()
		b.Reset(state.VersionSafeguards, epoch, r.reached.Cut.TimeMs)
		for _, t := range m.OpenTransactions() {
			b.Add(state.TransactionEnd(t.Transaction, committed[transactionID{t.Producer, t.Number}]))
		}
		if err := m.ApplyArchived([]archive.Entry{{Index: decisionIndex + 1, Cmd: b.Bytes()}}); err != nil {
			return err
		}
	}
	return nil
}

type transactionID struct {
	writer protocol.ProducerID
	number uint64
}

// committedTransactions returns the committed transactions that may still be open in a partition.
func (r *Replayer) committedTransactions() (map[transactionID]bool, error) {
	committed := map[transactionID]bool{}
	t, exists := r.Image().TopicNamed(protocol.TransactionsTopic)
	if !exists {
		return committed, nil
	}
	for _, p := range t.Partitions {
		m := r.groups[p.Shard].partition
		if !m.Compacted() { // it never had a leader
			continue
		}
		if err := m.ViewKeys(func(v *keyindex.View) error { return addCommitted(committed, v) }); err != nil {
			return nil, fmt.Errorf("read the decisions of transactions: %w", err)
		}
	}
	return committed, nil
}

func addCommitted(committed map[transactionID]bool, v *keyindex.View) (failed error) {
	err := v.Entries(nil, nil, func(_ []byte, e keyindex.Entry) bool {
		if e.Deleted {
			return true
		}
		var value []byte
		var t wire.TransactionRecord
		if value, failed = v.Value(&e); failed == nil {
			failed = t.Decode(value)
		}
		if t.State == wire.TransactionPrepareCommit || t.State == wire.TransactionCompleteCommit {
			committed[transactionID{t.Writer, t.Number}] = true
		}
		if d := t.Predecessor; d != nil && d.State == wire.TransactionPrepareCommit {
			committed[transactionID{d.Writer, d.Number}] = true
		}
		return failed == nil
	})
	return cmp.Or(err, failed)
}
