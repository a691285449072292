package console

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// maxPartitions bounds the partitions of one transaction in a response.
	maxPartitions = 20
	// transactionsWait is how long the overview waits for the list of transactions, which takes seconds while a
	// coordinator is missing. After that it uses the previous list, unless that is older than transactionsTTL.
	transactionsWait, transactionsTTL = 300 * time.Millisecond, 10 * time.Second
)

type transactionList struct {
	Total        int                  `json:"total"` // that match
	Transactions []transactionRow     `json:"transactions"`
	Unavailable  []protocol.Partition `json:"unavailable"`
	Omitted      int                  `json:"omitted"`
}

type transactionRow struct {
	health.Transaction
	TotalPartitions int `json:"total_partitions"`
}

func listTransactions(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	from, err := intParam(r, "from", 0)
	if err != nil {
		return nil, err
	}
	all, err := s.cache.transactions(ctx, s.client.Admin())
	if err != nil {
		return nil, err
	}
	return newTransactionList(all, searchMatcher(r), from), nil
}

func newTransactionList(all *health.Transactions, matches func(...string) bool, from int) transactionList {
	found := slices.DeleteFunc(slices.Clone(all.Open), func(t health.Transaction) bool {
		return !matches(t.ID, t.Owner, t.Client) &&
			!slices.ContainsFunc(t.Partitions, func(p health.TransactionPartition) bool { return matches(p.Topic) })
	})
	out := transactionList{Total: len(found), Transactions: []transactionRow{}, Unavailable: all.Unavailable, Omitted: all.Omitted}
	for _, t := range page(found, from) {
		total := len(t.Partitions)
		t.Partitions = t.Partitions[:min(total, maxPartitions)]
		out.Transactions = append(out.Transactions, transactionRow{t, total})
	}
	return out
}

// abortTransaction takes the ID from the body, because browsers and proxies rewrite a path with an ID like "..".
func abortTransaction(ctx context.Context, s *pooledClient, r *http.Request) (any, error) {
	var form struct {
		ID string `json:"id"`
	}
	if err := decodeBody(r, &form); err != nil {
		return nil, err
	}
	id, err := parseID(form.ID)
	if err != nil {
		return nil, err
	}
	return struct{}{}, s.client.Admin().AbortTransaction(ctx, id)
}

// listedTransactions is a list of transactions, and the time at which it arrived.
type listedTransactions struct {
	list *health.Transactions
	at   time.Time
}

func (m *responseCache) transactions(ctx context.Context, a health.TransactionAdmin) (*health.Transactions, error) {
	return cached(ctx, m, "transactions", func(ctx context.Context) (*health.Transactions, error) {
		list, err := health.ListTransactions(ctx, a)
		if err == nil {
			m.lastTransactions.Store(&listedTransactions{list, time.Now()})
		}
		return list, err
	})
}

// recentTransactions returns a list for the overview, which must stay quick during an outage.
func (m *responseCache) recentTransactions(ctx context.Context, a health.TransactionAdmin) (*health.Transactions, error) {
	ctx, cancel := context.WithTimeout(ctx, transactionsWait)
	defer cancel()
	list, err := m.transactions(ctx, a)
	if last := m.lastTransactions.Load(); err != nil && last != nil && time.Since(last.at) < transactionsTTL {
		return last.list, nil
	}
	return list, err
}
