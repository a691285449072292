package keyserver

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/wire"
)

const ttl = 5 * time.Second

func TestALeaseLastsWhileItIsRenewed(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.open(Client{})
		require.Zero(t, c.call(grantOf(1, ttl)).Code)
		w.put("k", "v", attr.KeyOptions{Lease: 1})
		for range 10 {
			time.Sleep(ttl - time.Millisecond)
			require.Zero(t, c.call(renewalOf(1)).Code)
		}
		require.EqualValues(t, 1, w.proposals.Load(), "renewals are not written")
		require.EqualValues(t, 1, c.call(getOf("k")).Entries[0].Lease)

		time.Sleep(time.Second)
		require.Zero(t, c.call(grantOf(1, ttl)).Code, "a repeated grant also renews")
		w.requireExpiry(ttl)
		require.Empty(t, c.call(getOf("k")).Entries)
		require.Equal(t, protocol.CodeLeaseNotFound, c.call(renewalOf(1)).Code)
	})
}

func TestAGrantMayBeRepeatedUnderAnotherAccountThatMayUseTheLease(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		before, after := w.open(Client{Account: "$broker-3"}), w.open(Client{Account: "$broker-4", AnyLease: true})
		require.Zero(t, before.call(grantOf(1, ttl)).Code)
		require.Zero(t, after.call(grantOf(1, ttl)).Code)
		require.Equal(t, protocol.CodeInUse, after.call(grantOf(1, 2*ttl)).Code)
		require.Zero(t, before.call(renewalOf(1)).Code, "the owner has not changed")
	})
}

func TestALeaseBelongsToItsAccount(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		owner, other := w.open(Client{Account: "a"}), w.open(Client{Account: "b"})
		require.Zero(t, owner.call(grantOf(1, ttl)).Code)
		time.Sleep(time.Second)
		require.Equal(t, protocol.CodeForbidden, other.call(renewalOf(1)).Code)
		require.Equal(t, protocol.CodeForbidden, other.call(revocationOf(1)).Code)
		require.Equal(t, protocol.CodeInUse, other.call(grantOf(1, ttl)).Code)
		w.requireExpiry(ttl - time.Second)

		for i, c := range []*client{owner, w.open(Client{Account: "operator", AnyLease: true})} {
			id := protocol.LeaseID(2 + i)
			require.Zero(t, owner.call(grantOf(id, ttl)).Code)
			w.put("k", "v", attr.KeyOptions{Lease: id})
			require.Zero(t, c.call(revocationOf(id)).Code)
			require.Zero(t, w.summary().Keys)
			require.Zero(t, c.call(revocationOf(id)).Code, "a revocation may be repeated")
			require.Equal(t, protocol.CodeLeaseNotFound, owner.call(renewalOf(id)).Code)
		}
	})
}

func TestAReleasedLeaseKeepsItsKeys(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.open(Client{})
		for _, id := range []protocol.LeaseID{1, 2} {
			require.Zero(t, c.call(grantOf(id, ttl)).Code)
		}
		w.put("a", "v", attr.KeyOptions{Lease: 2})
		w.put("b", "v", attr.KeyOptions{Lease: 1})
		w.put("c", "v", attr.KeyOptions{ReleaseLease: 1})
		require.Equal(t, protocol.CodeLeaseNotFound, c.call(renewalOf(1)).Code)
		require.Zero(t, c.call(getOf("b")).Entries[0].Lease)
		entries := c.call(wire.KeyRequest{Op: wire.KeyList}).Entries
		require.Equal(t, []protocol.LeaseID{2, 0, 0}, []protocol.LeaseID{entries[0].Lease, entries[1].Lease, entries[2].Lease})
		time.Sleep(2 * ttl)
		keys, _ := c.listAll("", 0)
		require.Equal(t, []string{"b", "c"}, keys)
	})
}

func TestReleasedLeasesDoNotFillTheTable(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.open(Client{})
		require.Zero(t, c.call(grantOf(1, time.Hour)).Code)
		for id := protocol.LeaseID(2); id < 3*minPruneSize; id++ {
			c.call(grantOf(id, time.Hour))
			w.put("k", "v", attr.KeyOptions{ReleaseLease: id})
		}
		synctest.Wait()
		require.Less(t, len(c.leader.leases.byID), minPruneSize+10)
		w.requireExpiry(time.Hour)
	})
}

func TestANewLeaderExpiresLeasesWithoutAClient(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.m.BecameLeader(protocol.TopicPartition{}, w)
		require.Empty(t, w.m.leaders, "a partition without leases needs no goroutines")

		require.Zero(t, w.open(Client{}).call(grantOf(1, ttl)).Code)
		time.Sleep(ttl - time.Second)
		w.Lose()
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Empty(t, w.m.leaders)
		w.Lead()
		w.m.BecameLeader(protocol.TopicPartition{}, w)
		w.requireExpiry(ttl)
	})
}

func TestAFailedRevocationIsFinalAndRetried(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.open(Client{})
		require.Zero(t, c.call(grantOf(1, ttl)).Code)
		w.FailWith(func(string) error { return protocol.ErrOutcomeUnknown })
		time.Sleep(3 * ttl)
		require.Equal(t, protocol.CodeLeaseNotFound, c.call(renewalOf(1)).Code, "the revocation may still be committed")
		require.Equal(t, protocol.CodeLeaseNotFound, c.call(grantOf(1, ttl)).Code)
		w.FailWith(func(string) error { return nil })
		w.requireExpiry(checkInterval)
	})
}

func TestAGrantWithAnUnknownOutcomeExpires(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.open(Client{})
		var grant state.Op
		w.onPropose(func(o state.Op, done func(state.Result, error)) bool {
			grant = o
			done(state.Result{}, protocol.ErrOutcomeUnknown)
			return true
		})
		require.Equal(t, protocol.CodeOutcomeUnknown, c.call(grantOf(1, ttl)).Code)
		w.onPropose(nil)
		c.leader.leases.pruneAt = 0
		require.NoError(t, c.leader.leases.prune(c.leader.currentLeases))
		w.commit(grant)
		w.requireExpiry(ttl)
	})
}

// TestAGrantThatOvertakesARevocationExpires delays the proposal of a grant until after its lease was due, and was revoked.
func TestAGrantThatOvertakesARevocationExpires(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.open(Client{})
		var finish func()
		w.onPropose(func(o state.Op, done func(state.Result, error)) bool {
			finish = func() { w.Propose(o, done) }
			return true
		})
		c.send(grantOf(1, ttl))
		w.onPropose(nil)
		require.Zero(t, c.call(revocationOf(1)).Code)
		time.Sleep(2 * ttl)
		synctest.Wait()
		finish()
		w.requireExpiry(checkInterval)
	})
}

func TestLeasesOutlastALeaderWithoutAMajority(t *testing.T) {
	for name, outage := range map[string]func(context.Context) error{
		"refused":    func(context.Context) error { return errNoMajority },
		"unanswered": func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				c := w.open(Client{})
				require.Zero(t, c.call(grantOf(1, ttl)).Code)
				w.onReadIndex(outage)
				time.Sleep(4 * ttl)
				require.EqualValues(t, 1, w.proposals.Load(), "no revocation is proposed")
				w.onReadIndex(nil)
				time.Sleep(ttl - time.Millisecond)
				require.EqualValues(t, 1, w.summary().Leases)
				time.Sleep(probeTimeout + 2*checkInterval)
				require.Zero(t, w.summary().Leases)
			})
		})
	}
}

func TestAPauseDoesNotCountAgainstLeases(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		c := w.open(Client{})
		for id, d := range map[protocol.LeaseID]time.Duration{1: time.Second, 2: ttl, 3: time.Minute} {
			require.Zero(t, c.call(grantOf(id, d)).Code)
		}
		// Simulated time cannot stop the process, so the goroutine stands still in the probe for the first lease.
		const pause = 20 * time.Second
		w.onReadIndex(func(context.Context) error {
			w.onReadIndex(nil)
			time.Sleep(pause)
			return nil
		})
		time.Sleep(time.Second + pause)
		require.EqualValues(t, 2, w.summary().Leases, "only the lease that was due before the pause has expired")
		w.requireExpiry(ttl)
		w.requireExpiry(time.Minute - time.Second - ttl)
	})
}

func TestAllLeasesExpireTogether(t *testing.T) {
	if testing.Short() {
		t.Skip("it grants as many leases as a partition can have")
	}
	simulate(t, func(t *testing.T, w *world) {
		for id := range protocol.LeaseID(protocol.MaxLeases) {
			w.commit(state.LeaseGrant(keyindex.Lease{ID: id + 1, TTLMillis: uint32(ttl.Milliseconds())}))
		}
		const commitTime = 5 * time.Millisecond
		var inFlight, revoked atomic.Int32
		w.onPropose(func(o state.Op, done func(state.Result, error)) bool {
			if o.String() != "lease-revoke" {
				return false
			}
			if inFlight.Add(1) > maxRevocations {
				t.Error("too many revocations are in flight")
			}
			time.AfterFunc(commitTime, func() { // deleting from the store in memory would take quadratic time
				inFlight.Add(-1)
				revoked.Add(1)
				done(state.Result{}, nil)
			})
			return true
		})
		c := w.open(Client{})
		require.Equal(t, protocol.CodeLimitExceeded, c.call(grantOf(protocol.MaxLeases+1, time.Hour)).Code)
		time.Sleep(time.Second)
		require.Zero(t, c.call(renewalOf(1)).Code)
		time.Sleep(ttl - time.Second + 10*commitTime)
		require.Zero(t, c.call(renewalOf(1)).Code, "renewals continue meanwhile")
		time.Sleep(time.Second)
		require.EqualValues(t, protocol.MaxLeases-1, revoked.Load())
	})
}
