package backend

import (
	"github.com/trunkline/trunkline/internal/budget"
)

// Budgets returns the pools from which listeners take what they hold for their clients.
func (a *API) Budgets() *budget.Set { return &a.b.cfg.Budgets }

// Holder returns the name under which the client uses the broker's budgets, with its default class. The account and
// the connection never change.
func (p *Principal) Holder() budget.Holder {
	return budget.Holder{Account: p.account, Connection: p.number, Class: p.who.Load().Priorities.Default}
}
