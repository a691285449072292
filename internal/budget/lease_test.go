package budget

import (
	"fmt"
	"math/rand/v2"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

type testLease struct {
	*Lease
	revoked bool
}

// arrive returns a pending lease, or nil.
func arrive(d Demand, source string) *testLease {
	l := &testLease{}
	if l.Lease, _ = d.TryAcquire(source, func() { l.revoked = true }); l.Lease == nil {
		return nil
	}
	return l
}

// fill logs an owner in until it is refused.
func fill(d Demand, o Owner) (all []*testLease) {
	for {
		l := arrive(d, "")
		if l.Assign(o) != nil {
			l.Release()
			return all
		}
		all = append(all, l)
	}
}

func oneSlotPool(limit int) Demand { return Demand{new(SlotTable).NewSlots("test", "slots", limit)} }

func TestAccountsConvergeOnEqualNumbersOfSlots(t *testing.T) {
	d := oneSlotPool(11)
	acme := fill(d, Owner{Account: "acme"})
	require.Len(t, acme, 11)
	require.Len(t, fill(d, Owner{Account: "bolt"}), 5)
	for i, l := range acme {
		require.Equal(t, i >= 6, l.revoked, "the newest give way")
	}
	require.Empty(t, fill(d, Owner{Account: "acme"}))
	require.Equal(t, Usage{Name: "test", Unit: "slots", Limit: 11, Used: 11, Denied: 8, Largest: "acme", LargestUsed: 6}, d[0].Usage())
}

func TestOptionalLeasesGiveWayAndOperatorsHaveAReserve(t *testing.T) {
	d := oneSlotPool(2)
	standby := fill(d, Owner{Account: "acme", Optional: true})
	standby[0].SetOptional(false)
	require.Len(t, fill(d, Owner{Account: "bolt"}), 1)
	require.True(t, standby[1].revoked)
	require.NoError(t, standby[1].Err(), "nobody was kept out")
	require.Empty(t, fill(d, Owner{Account: "third"}))
	require.Len(t, fill(d, Owner{Account: "root", Operator: true}), minHeadroom/operatorPart)
	require.False(t, standby[0].revoked)
}

func TestPendingLeasesDisplaceOnlyEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := oneSlotPool(1)
		connected, slow := fill(d, Owner{})[0], arrive(d, "far")
		var storm []*testLease
		for range minHeadroom - 1 {
			storm = append(storm, arrive(d, "nat"))
		}
		require.Nil(t, arrive(d, "nat"), "each has time to log in")
		require.NotNil(t, arrive(d, "other"))
		require.True(t, storm[0].revoked)
		require.Error(t, storm[0].Assign(Owner{}))

		resume := storm[1].Pause()
		time.Sleep(time.Minute)
		require.Nil(t, arrive(d, "nat"), "the wait for the broker does not count")
		resume()
		time.Sleep(minLoginGrace)
		require.NotNil(t, arrive(d, "nat"))
		require.True(t, storm[1].revoked)
		require.False(t, connected.revoked || slow.revoked)
	})
}

func TestLeasesOverSeveralPoolsKeepAllLimits(t *testing.T) {
	table, random := new(SlotTable), rand.New(rand.NewPCG(1, 2))
	pools := Demand{table.NewSlots("a", "", 9), table.NewSlots("b", "", 12), table.NewSlots("c", "", 15)}
	var all []*testLease
	for range 5000 {
		if l := arrive([]Demand{pools, pools[:2], pools[1:]}[random.IntN(3)], fmt.Sprint(random.IntN(30))); l != nil {
			all = append(all, l)
		}
		switch l, n := all[len(all)-1-random.IntN(min(len(all), 60))], random.IntN(20); {
		case n == 0:
			pools[1].SetLimit(1 + random.IntN(20))
		case n < 7:
			l.Release()
		default:
			_ = l.Assign(Owner{Account: fmt.Sprint(random.IntN(4)), Optional: n == 7, Operator: n == 8})
		}
		for _, s := range pools {
			require.LessOrEqual(t, s.admitted(), s.limit)
			require.LessOrEqual(t, s.used(), s.limit+s.headroom())
		}
	}
	for _, l := range all {
		l.Release()
	}
	for _, s := range pools {
		require.Zero(t, s.used())
		require.Empty(t, s.pending.byName)
	}
}

func TestSource(t *testing.T) {
	require.Equal(t, "192.0.2.1/32", Source(&net.TCPAddr{IP: net.ParseIP("192.0.2.1"), Port: 1}))
	require.Equal(t, "2001:db8::/64", Source(&net.UDPAddr{IP: net.ParseIP("2001:db8::7"), Port: 1}))
}
