package budget

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func fillShare(p *Pool, h Holder, step int) (held int) {
	for p.TryAcquire(h, step) {
		held += step
	}
	return held
}

func TestHoldersThatNeverReleaseLeaveRoom(t *testing.T) {
	for name, holder := range map[string]func(uint64) Holder{
		"accounts":                func(i uint64) Holder { return Holder{Account: strconv.FormatUint(i, 10)} },
		"connections":             func(i uint64) Holder { return Holder{Connection: i} },
		"targets":                 func(i uint64) Holder { return Holder{Target: i} },
		"targets of a connection": func(i uint64) Holder { return Holder{Connection: 1, Target: i} },
	} {
		p := NewPool("", "", 1<<20)
		for i := range uint64(20) {
			require.Positive(t, fillShare(p, holder(i+1), 16), name)
		}
		require.True(t, p.TryAcquire(holder(100), 1<<10), name)
		require.True(t, p.TryAcquire(Reserved, 1<<20/reservePart), name)
	}
}

func TestManyClientsOfAStalledTargetLeaveRoom(t *testing.T) {
	p := NewPool("", "", 1600)
	for i := range 1000 {
		p.TryAcquire(Holder{Account: strconv.Itoa(i), Target: 1}, 10)
	}
	require.Equal(t, 1000, p.Usage().Used)
}

func TestLargeRequestsOfAnAccountLeaveRoomForSmallOnes(t *testing.T) {
	p := NewPool("", "", 1600)
	for i := range uint64(100) {
		p.TryAcquire(Holder{Connection: i + 2}, 100)
	}
	require.True(t, p.TryAcquire(Holder{Connection: 1}, 10))
}

func TestBusyAccountsConvergeOnEqualShares(t *testing.T) {
	p, first, second := NewPool("", "", 16_000), Holder{Account: "first"}, Holder{Account: "second"}
	a, b := fillShare(p, first, 10), 0
	for range 1000 {
		p.Release(first, 10)
		a += fillShare(p, first, 10) - 10
		b += fillShare(p, second, 10)
	}
	require.InEpsilon(t, a, b, 0.02)
}

func TestWaitersAreServedByClassAndThenInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, served := NewPool("", "", 16), make(chan Holder)
		p.ForceAcquire(Holder{}, 16)
		holders := []Holder{{Account: "a", Class: 9}, {Account: "b", Class: 9}, {Account: "a", Class: 1}, Reserved}
		for _, h := range holders {
			go func() {
				assert.NoError(t, p.Acquire(t.Context(), h, 15))
				served <- h
			}()
			synctest.Wait()
		}
		p.Release(Holder{}, 16)
		for _, i := range []int{3, 2, 0, 1} {
			require.Equal(t, holders[i], <-served)
			p.Release(holders[i], 15)
		}
	})
}

func TestResizeBeyondTheShareBlocksOnlyItsAccount(t *testing.T) {
	p, greedy := NewPool("", "", 1600), Holder{Account: "greedy"}
	p.Resize(greedy, 0, 5000)
	require.Equal(t, Usage{Limit: 1600, Used: 5000, Largest: "greedy", LargestUsed: 5000}, p.Usage())
	require.False(t, p.TryAcquire(greedy, 1))
	require.True(t, p.TryAcquire(Holder{}, 200))
	p.Resize(greedy, 5000, 100)
	require.True(t, p.TryAcquire(greedy, 1))
	require.Equal(t, 301, p.Usage().Used)
}

func TestRandomUseStaysWithinTheLimitAndLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool("", "", 1000)
		var clients sync.WaitGroup
		for seed := range uint64(40) {
			clients.Go(func() {
				r := rand.New(rand.NewPCG(seed, 0))
				for range 100 {
					h := Holder{Account: strconv.Itoa(r.IntN(4)), Connection: r.Uint64N(4), Target: r.Uint64N(3), Class: uint8(r.IntN(2))}
					n, timeout := 1+r.IntN(1<<r.IntN(10)), []time.Duration{2 * time.Millisecond, time.Hour}[r.IntN(2)]
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					if err := p.Acquire(ctx, h, n); err == nil {
						assert.LessOrEqual(t, p.Usage().Used, 1000)
						time.Sleep(time.Millisecond)
						p.Release(h, n)
					} else {
						assert.NotEqual(t, time.Hour, timeout, "a request was never granted")
					}
					cancel()
				}
			})
		}
		clients.Wait()
		require.Zero(t, p.used+p.waiting+len(p.accounts)+len(p.targets)+len(p.blocked))
	})
}

func TestSmallRequestsDoNotStarveALargeOneForTheSameTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, h := NewPool("", "", 1600), Holder{Target: 1}
		fillShare(p, h, 10)
		go func() { assert.NoError(t, p.Acquire(t.Context(), h, 200)) }()
		synctest.Wait()
		for range 160 {
			p.Release(h, 10)
			fillShare(p, h, 10)
		}
		require.Zero(t, p.Usage().Waiting)
	})
}

func TestABusyAccountDoesNotStarveItsLargeRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const small, large = 64 << 10, 1 << 20
		p := NewPool("", "", 24<<20)
		held := map[Holder]int{}
		flood := func() {
			for i := range uint64(4000) {
				h := Holder{Connection: 1 + i%64, Target: 1 + i%64}
				n := min(held[h], small)
				p.Release(h, n)
				held[h] += fillShare(p, h, small) - n
			}
		}
		flood()
		served := make(chan Holder, 2)
		for i := range uint64(2) {
			go func() {
				if h := (Holder{Connection: 100 + i, Target: 100 + i}); p.Acquire(t.Context(), h, large) == nil {
					served <- h
				}
			}()
		}
		for range 2 {
			synctest.Wait()
			flood()
			synctest.Wait()
			require.Len(t, served, 1, "one at a time exceeds the share")
			require.True(t, p.Fits(Holder{Connection: 200}, small))
			require.True(t, p.Fits(Holder{Account: "other"}, large))
			p.Release(<-served, large)
		}
	})
}

func TestDeductionsShrinkTheSharesButLeaveAThird(t *testing.T) {
	p, h := NewPool("objects", "bytes", 4800), Holder{Account: "a"}
	for _, step := range []struct{ deducted, share int }{{2400, 1500}, {100_000, 1000}, {-102_400, 3000}} {
		p.Deduct(step.deducted)
		require.Equal(t, step.share, p.Available(h))
		require.Empty(t, p.Usage().Largest)
	}
}
