package site

import (
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// Gate says whether a broker may answer clients. Callers ask it after a commit as well as before, and it reads the
// clock each time, so a broker that was paused beyond its lease acknowledges nothing. The zero value is open.
type Gate struct {
	lease          atomic.Pointer[time.Time]
	sealed, fenced atomic.Bool
	needsLease     atomic.Bool
}

// RequireLease says whether the broker may serve only under a lease.
func (g *Gate) RequireLease(required bool) { g.needsLease.Store(required) }

// Extend lets the broker serve until a time.
func (g *Gate) Extend(until time.Time) {
	for old := g.lease.Load(); old == nil || until.After(*old); old = g.lease.Load() {
		g.lease.CompareAndSwap(old, &until)
	}
}

// LacksLease reports whether the broker needs a lease and has none.
func (g *Gate) LacksLease() bool {
	until := g.lease.Load()
	return g.needsLease.Load() && (until == nil || time.Until(*until) <= 0)
}

// Refusal returns why the broker must not answer, or nil. The error is retryable.
func (g *Gate) Refusal() *protocol.Error {
	switch {
	case g.fenced.Load():
		return protocol.Errorf(protocol.CodeUnavailable, "a promotion has replaced this site")
	case g.sealed.Load():
		return protocol.Errorf(protocol.CodeUnavailable, "the cluster is switching to another site")
	case !g.LacksLease():
		return nil
	}
	return protocol.Errorf(protocol.CodeUnavailable, "this site has no lease, and serves again when it can write to the archive "+
		"(docs/disaster-recovery.md#keep-two-sites-from-serving-at-once)")
}
