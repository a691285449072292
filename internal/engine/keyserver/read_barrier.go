package keyserver

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/keyqueue"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// nativePatience is how long a read waits for a native transaction before it asks whether that is still undecided.
	nativePatience = 250 * time.Millisecond
	// maxTransactionWait bounds the whole wait, and maxChecks the concurrent questions of one round of a stream.
	maxTransactionWait = 3 * time.Second
	maxChecks          = 16
)

// These errors make a client repeat only the one read.
var (
	errTransactionPending = protocol.Errorf(protocol.CodeOverloaded, "the read waits for the outcome of a transaction")
	errExpiryPending      = protocol.Errorf(protocol.CodeOverloaded, "the key's expiry waits for a transaction, or is not committed yet")
)

// deferBlocked removes the confirmed reads whose keys an open transaction writes, and makes them ready later. Another
// partition may have shown the commit of that transaction already.
func (s *Stream) deferBlocked(confirmed []request) []request {
	if len(s.p.LockHolders(nil)) == 0 {
		return confirmed
	}
	var blocked []request
	writers := map[state.LockHolder]struct{}{}
	confirmed = slices.DeleteFunc(confirmed, func(r request) (waits bool) {
		if !r.read {
			return false
		}
		var keys state.KeySet
		if r.Op == wire.KeyGet {
			keys = state.KeySet{keyindex.HashKey(r.Key): false}
		}
		for _, h := range s.p.LockHolders(keys) {
			if h.Writes {
				writers[h], waits = struct{}{}, true
			}
		}
		if waits {
			blocked = append(blocked, r)
		}
		return waits
	})
	if len(blocked) > 0 {
		s.m.wg.Go(func() {
			err := s.awaitCommits(writers)
			for i := range blocked {
				blocked[i].err = err
				s.ready(&blocked[i])
			}
		})
	}
	return confirmed
}

// awaitCommits waits until each transaction has either ended in the partition, or was found not to be committed.
func (s *Stream) awaitCommits(writers map[state.LockHolder]struct{}) error {
	ctx, cancel := context.WithTimeout(s.ctx, maxTransactionWait)
	defer cancel()
	patience, stop := context.WithTimeout(ctx, nativePatience)
	defer stop()
	var checks errgroup.Group
	checks.SetLimit(maxChecks)
	for h := range writers {
		if !h.Native || !keyqueue.AwaitEnd(patience, s.p, h.Transaction) {
			checks.Go(func() error { return s.awaitCommit(ctx, h.Transaction) })
		}
	}
	if checks.Wait() != nil {
		return errTransactionPending
	}
	return nil
}

func (s *Stream) awaitCommit(ctx context.Context, t state.Transaction) error {
	if check := s.m.cfg.CheckTransaction; check != nil {
		switch status, err := check(ctx, t); {
		case err != nil:
		case !status.Open: // the partition has applied the outcome, but perhaps under another leader
			return s.p.ReadIndex(ctx)
		case !status.Committed:
			return nil
		}
	}
	if !keyqueue.AwaitEnd(ctx, s.p, t) {
		return errTransactionPending
	}
	return nil
}

// awaitsExpiry postpones a read that would return a key whose time has come. Hiding the key by the leader's clock alone
// would be wrong, because a write that renews it may be on its way through the log.
func (s *Stream) awaitsExpiry(v *keyindex.View, r *request) bool {
	if r.arrived == 0 || r.err != nil || !v.HasClock() || s.snapshots[r.Snapshot] != nil || !overdue(v, r) {
		return false
	}
	if v.Clock < r.arrived && r.deadline.IsZero() {
		s.needsTick = true
	}
	if s.postpone(v, r) {
		return true
	}
	r.err = errExpiryPending
	return false
}

// overdue ignores the errors of the index, which the read itself then meets.
func overdue(v *keyindex.View, r *request) (due bool) {
	if r.Op == wire.KeyList {
		due, _ = v.ExpiresBy(r.arrived)
	} else {
		due, _ = v.Overdue(r.Key, r.arrived)
	}
	return due
}

// advanceClock proposes the current time. The partition's sweeps do so too, but not at once.
func (l *leader) advanceClock() {
	if l.ticks.Add(1) == 1 {
		l.proposeTick()
	}
}

func (l *leader) proposeTick() {
	asked := l.ticks.Load()
	l.p.ProposeIn(l.lost, state.KeysBarrier(), false, func(state.Result, error) {
		if l.ticks.Add(-asked) > 0 { // later reads may need a later time
			go l.proposeTick()
		}
	})
}
