package health

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/phrase"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// The values of [Transaction.State].
const (
	StateOngoing    = "ongoing"
	StateCommitting = "committing"
	StateAborting   = "aborting"
)

// Transactions is the list of open transactions as the tool and the console show it.
type Transactions struct {
	Open        []Transaction        `json:"transactions"` // the oldest first
	Unavailable []protocol.Partition `json:"unavailable"`  // of the transactions topic; their transactions are missing
	Omitted     int                  `json:"omitted"`      // younger ones for which the broker's response had no room
}

// Transaction is an open transaction.
type Transaction struct {
	ID         string                 `json:"id"`       // see phrase.EscapeID
	Protocol   string                 `json:"protocol"` // native or kafka
	State      string                 `json:"state"`
	Owner      string                 `json:"owner"`
	Client     string                 `json:"client"` // any text
	Started    time.Time              `json:"started"`
	AgeMS      int64                  `json:"age_ms"`
	TimeoutMS  int64                  `json:"timeout_ms"`
	Partitions []TransactionPartition `json:"partitions"`
}

// TransactionPartition is a partition that takes part in a transaction.
type TransactionPartition struct {
	Topic     string             `json:"topic"` // empty if it was deleted or may not be seen
	TopicID   protocol.TopicID   `json:"topic_id"`
	Partition protocol.Partition `json:"partition"`
}

// TransactionAdmin is the part of client.Admin that lists transactions.
type TransactionAdmin interface {
	Transactions(context.Context) (client.TransactionList, error)
}

// ListTransactions asks the cluster for its open transactions.
func ListTransactions(ctx context.Context, a TransactionAdmin) (*Transactions, error) {
	asked := time.Now() // the wait for a silent coordinator must not age the transactions of the others
	list, err := a.Transactions(ctx)
	if err != nil {
		return nil, err
	}
	out := &Transactions{Open: []Transaction{}, Unavailable: append([]protocol.Partition{}, list.Unavailable...), Omitted: list.Omitted}
	for i := range list.Transactions {
		out.Open = append(out.Open, newTransaction(&list.Transactions[i], asked))
	}
	return out, nil
}

func newTransaction(t *client.TransactionInfo, now time.Time) Transaction {
	out := Transaction{
		ID: phrase.EscapeID(t.ID), Protocol: "kafka", State: StateOngoing, Owner: t.Owner, Client: t.Client, Started: t.Started.UTC(),
		AgeMS: max(1, now.Sub(t.Started).Milliseconds()), TimeoutMS: t.Timeout.Milliseconds(), Partitions: []TransactionPartition{},
	}
	if t.Native {
		out.Protocol = "native"
	}
	switch t.State {
	case client.TransactionPrepareCommit:
		out.State = StateCommitting
	case client.TransactionPrepareAbort:
		out.State = StateAborting
	default: // it would have been aborted at its timeout, so a greater age comes from this machine's clock
		out.AgeMS = min(out.AgeMS, out.TimeoutMS)
	}
	for _, p := range t.Partitions {
		out.Partitions = append(out.Partitions, TransactionPartition(p))
	}
	return out
}

// PartitionNames names the first few partitions of a transaction. A topic without a name appears as #ID.
func (t *Transaction) PartitionNames() string {
	return firstFew(xslices.Map(t.Partitions, func(p TransactionPartition) string {
		return phrase.Partition(cmp.Or(p.Topic, fmt.Sprintf("#%d", p.TopicID)), uint32(p.Partition))
	}))
}

// Incomplete says why transactions may be missing because of a fault, or returns "".
func (l *Transactions) Incomplete() string {
	if len(l.Unavailable) == 0 {
		return ""
	}
	return "no coordinator responded for " + firstFew(xslices.Map(l.Unavailable, func(p protocol.Partition) string {
		return phrase.Partition(protocol.TransactionsTopic, uint32(p))
	}))
}
