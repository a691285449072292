package backend

import (
	"context"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
)

// maxTakeovers bounds the connections of one session that are exempt from the quota while they replace each other.
const maxTakeovers = 4

// Identify returns the owner of a token, or false if a client with that token would be refused.
func (b *Backend) Identify(ctx context.Context, token string) (budget.Owner, bool) {
	who, err := b.gate.Admit(b.gate.Examine(ctx, []byte(token), nil))
	if err != nil {
		return budget.Owner{}, false
	}
	return slotOwner(who), true
}

func slotOwner(who *access.Caller) budget.Owner {
	return budget.Owner{Account: who.Account, Operator: who.Identity != access.Anybody && who.Rights.All()}
}

// assignLease counts the connection against the broker's limits. If there is no other room, it takes the slot of the
// connection that it replaces, which may be nil.
func (p *Principal) assignLease(optional bool, replaced *Principal) error {
	owner := slotOwner(p.who.Load())
	owner.Optional = optional
	err := p.lease.Assign(owner)
	if err != nil && replaced != nil {
		replaced.lease.SetOptional(true)
		err = p.lease.Assign(owner)
		replaced.lease.SetOptional(false)
	}
	if err != nil {
		return protocol.Errorf(protocol.CodeTooManyConns, "%v", err)
	}
	return nil
}

// takeoverKey names the MQTT connections that replace each other. Its ID is empty for any other connection.
type takeoverKey struct{ principal, id string }

// takeovers finds the connection that a new one replaces. The zero value is ready.
type takeovers struct {
	mu  sync.Mutex
	all map[takeoverKey][]*Principal // the oldest first
}

// replacedBy returns the connection that p is about to replace, or nil.
func (t *takeovers) replacedBy(p *Principal) *Principal {
	t.mu.Lock()
	defer t.mu.Unlock()
	if same := t.all[p.takeover]; len(same) > 0 && len(same) <= maxTakeovers {
		return same[len(same)-1]
	}
	return nil
}

func (t *takeovers) add(p *Principal) {
	if p.takeover.id == "" {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.all == nil {
		t.all = map[takeoverKey][]*Principal{}
	}
	t.all[p.takeover] = append(t.all[p.takeover], p)
}

func (t *takeovers) remove(p *Principal) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if rest := slices.DeleteFunc(t.all[p.takeover], func(q *Principal) bool { return q == p }); len(rest) > 0 {
		t.all[p.takeover] = rest
	} else {
		delete(t.all, p.takeover)
	}
}
