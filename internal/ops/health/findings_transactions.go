package health

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// longTransaction is the default timeout of Kafka's producers, so a transaction that such a producer abandons ends
	// without a finding.
	longTransaction = time.Minute
	// maxTransactions bounds the transactions that get a finding of their own for each code. The others share one.
	maxTransactions = 5
	// transactionsTimeout is longer than a broker waits for the coordinators.
	transactionsTimeout = 3 * time.Second
)

// ReadTransactions adds the open transactions, which [Read] leaves out because the list is slow while a coordinator is
// missing. A failure becomes a finding, so that it does not hide the others.
func (c *Snapshot) ReadTransactions(ctx context.Context, a TransactionAdmin) {
	if !c.HasInternalTopic(protocol.TransactionsTopic) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, transactionsTimeout)
	defer cancel()
	c.Transactions, c.TransactionsErr = ListTransactions(ctx, a)
}

// longTransactions finds transactions that have held up readers for long. Their resource is the cluster, because some
// applications use a new ID for each transaction, and an alarm for each ID could not be shelved.
func (c *Snapshot) longTransactions() []Finding {
	if c.Transactions == nil {
		return nil
	}
	var ongoing, decided []Transaction
	for _, t := range c.Transactions.Open {
		switch {
		case t.AgeMS <= longTransaction.Milliseconds() || len(t.Partitions) == 0:
		case t.State == StateOngoing:
			ongoing = append(ongoing, t)
		default:
			decided = append(decided, t)
		}
	}
	return slices.Concat(perTransaction(ongoing, "open", openTransaction), perTransaction(decided, "unfinished", c.unfinishedTransaction))
}

// perTransaction describes the oldest transactions, and counts the others in one more finding of the same kind.
func perTransaction(all []Transaction, adjective string, describe func(*Transaction) Finding) []Finding {
	var found []Finding
	for i := range all[:min(len(all), maxTransactions+1)] {
		f := describe(&all[i]).affecting([]string{all[i].ID})
		if i == maxTransactions {
			f = f.affecting(xslices.Map(all[i:], func(t Transaction) string { return t.ID }))
			f.Text = fmt.Sprintf("Readers are held up by %s.", phrase.Plural(len(all)-i, "more "+adjective+" transaction"))
			f.ToDo = "`trunkline transaction list` shows all of them."
		}
		found = append(found, f)
	}
	return found
}

func openTransaction(t *Transaction) Finding {
	return clusterFinding(Warning, "transaction_open",
		fmt.Sprintf("Transaction %s has been open for %v, and holds up the readers of %s.", t.ID, seconds(t.AgeMS), t.PartitionNames()),
		fmt.Sprintf("Check its producer. The transaction times out in %v. To discard it now, run `trunkline transaction abort %s`.",
			seconds(t.TimeoutMS-t.AgeMS), t.ID))
}

func (c *Snapshot) unfinishedTransaction(t *Transaction) Finding {
	outcome := "aborted"
	if t.State == StateCommitting {
		outcome = "committed"
	}
	partitions := xslices.Map(t.Partitions, func(p TransactionPartition) protocol.TopicPartition {
		return protocol.TopicPartition{Topic: p.TopicID, Partition: p.Partition}
	})
	return clusterFinding(Warning, "transaction_unfinished",
		fmt.Sprintf("Transaction %s began %v ago and is %s, but not all of its partitions have applied that, which holds up their readers: %s.",
			t.ID, seconds(t.AgeMS), outcome, t.PartitionNames()),
		"It ends by itself once all of these partitions are available. Its outcome cannot be changed.").causedBy(c.absentFrom(partitions))
}

func seconds(ms int64) time.Duration {
	return (time.Duration(ms) * time.Millisecond).Round(time.Second)
}

// unlistedTransactions says that longTransactions may have missed some. It is no warning, because a coordinator that
// stays away belongs to a partition that has a finding of its own.
func (c *Snapshot) unlistedTransactions() []Finding {
	var why string
	switch {
	case c.TransactionsErr != nil:
		why = phrase.Error(c.TransactionsErr)
	case c.Transactions != nil:
		why = c.Transactions.Incomplete()
	}
	if why == "" {
		return nil
	}
	return []Finding{clusterFinding(Info, "transactions_unlisted", "Not all open transactions could be checked: "+why+".",
		"If this persists, check the partitions with `trunkline topic describe "+protocol.TransactionsTopic+"`.")}
}
