package backend

import (
	"github.com/trunkline/trunkline/internal/budget"
)

// Budgets returns the pools from which listeners take what they hold for their clients.
func (a *API) Budgets() *budget.Set { return &a.budgets }

// Holder returns the name under which the client uses the broker's budgets, with its default class. The account and
// the connection never change.
func (p *Principal) Holder() budget.Holder {
	return budget.Holder{Account: p.account, Connection: p.number, Class: p.who.Load().Priorities.Default}
}

// Holder returns the name under which the producer's batches use the broker's budgets. A batch needs memory before
// its class is known, so it waits in the class of the previous one. Only the goroutine that appends may call Holder.
func (pr *Producer) Holder() budget.Holder {
	h := pr.p.Holder()
	h.Target = budget.Partition(pr.tp)
	if pr.last != nil {
		h.Class = pr.last.Class()
	}
	return h
}

// defaultBudgets gives a backend without a table of budgets those that its listeners need.
func defaultBudgets(s *budget.Set) {
	for _, p := range []**budget.Pool{&s.Requests, &s.Publishes, &s.Deliveries} {
		if *p == nil {
			*p = budget.NewPool("", "bytes", 512<<20)
		}
	}
}
