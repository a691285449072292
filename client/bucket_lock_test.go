package client_test

import (
	"context"
	"iter"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// locker is a Bucket or a Session.
type locker func(ctx context.Context, key string) (*client.Lock, error)

// forEachLocker runs a test for locks with their own sessions, and for locks that share one.
func forEachLocker(t *testing.T, test func(t *testing.T, lockerOf func(*client.Bucket) locker)) {
	runSimulated(t, "own session", func(t *testing.T) {
		test(t, func(b *client.Bucket) locker {
			return func(ctx context.Context, key string) (*client.Lock, error) { return b.Lock(ctx, key) }
		})
	})
	runSimulated(t, "shared session", func(t *testing.T) {
		test(t, func(b *client.Bucket) locker {
			s, err := b.NewSession()
			require.NoError(t, err)
			return s.Lock
		})
	})
}

func TestSessionSurvivesAFailoverAndEndsWithItsClient(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := startWithBucket(t, fakebroker.Config{}, 3, wire.TopicConfig{})
		c := connect(t, fc)
		b, err := c.Bucket(within(t), "b")
		require.NoError(t, err)
		s, err := b.NewSession()
		require.NoError(t, err)
		keys := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
		for _, key := range keys {
			mustPut(t, b, key, "online", client.WithSession(s))
		}
		fc.Kill(1)
		time.Sleep(2 * time.Second)
		fc.FailOver(1)
		time.Sleep(2 * client.DefaultSessionTTL)
		require.NoError(t, s.Err())
		other := bucketB(t, fc)
		require.Equal(t, keys, keysWithPrefix(t, other, ""))

		require.NoError(t, c.Close(within(t)))
		require.ErrorIs(t, s.Err(), client.ErrSessionEnded)
		require.Empty(t, keysWithPrefix(t, other, ""))
	})
}

func TestSessionEndsAtOnceAfterAPause(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx, b := within(t), bucketB(t, startWithBucket(t, fakebroker.Config{}, 1, wire.TopicConfig{}))
		for name, ended := range map[string]func(*client.Session, *client.Lock) bool{
			"Session.Err":  func(s *client.Session, _ *client.Lock) bool { return s.Err() != nil },
			"Session.Done": func(s *client.Session, _ *client.Lock) bool { return wait.IsClosed(s.Done()) },
			"Lock.Err":     func(_ *client.Session, l *client.Lock) bool { return l.Err() != nil },
			"Lock.Done":    func(_ *client.Session, l *client.Lock) bool { return wait.IsClosed(l.Done()) },
			"Lock.Context": func(_ *client.Session, l *client.Lock) bool { return l.Context().Err() != nil },
		} {
			s, err := b.NewSession()
			require.NoError(t, err)
			l, err := s.TryLock(ctx, name)
			require.NoError(t, err)
			require.False(t, ended(s, l), name)
			s.Pause(client.DefaultSessionTTL)
			require.True(t, ended(s, l), name)
			_, err = b.Put(ctx, "k", nil, client.WithSession(s))
			require.ErrorIs(t, err, client.ErrSessionEnded)
		}
	})
}

func TestLockExcludesThroughFailovers(t *testing.T) {
	forEachLocker(t, func(t *testing.T, lockerOf func(*client.Bucket) locker) {
		fc := startWithBucket(t, fakebroker.Config{}, 1, wire.TopicConfig{})
		ctx := within(t)
		var holders atomic.Int32
		var token atomic.Uint64
		var wg sync.WaitGroup
		for range 3 {
			lock := lockerOf(bucketB(t, fc))
			wg.Go(func() {
				for i := range 4 {
					l, err := lock(ctx, "lock")
					if !assert.NoError(t, err) {
						return
					}
					assert.EqualValues(t, 1, holders.Add(1))
					assert.Less(t, token.Swap(uint64(l.Token())), uint64(l.Token()))
					time.Sleep(time.Duration(i) * 70 * time.Millisecond)
					fc.Move("b", 0, fc.Leader("b", 0)%3+1, i%2 == 0)
					holders.Add(-1)
					assert.NoError(t, l.Unlock(ctx))
					assert.ErrorIs(t, l.Err(), client.ErrUnlocked)
				}
			})
		}
		wg.Wait()
		require.Empty(t, keysWithPrefix(t, bucketB(t, fc), ""))
	})
}

func TestHolderThatIsCutOffLosesTheLockBeforeAnotherGetsIt(t *testing.T) {
	forEachLocker(t, func(t *testing.T, lockerOf func(*client.Bucket) locker) {
		var firstLease atomic.Uint64
		var cutOff atomic.Bool
		fc := startWithBucket(t, fakebroker.Config{KeyRequest: func(_ protocol.BrokerID, r *wire.KeyRequest) bool {
			firstLease.CompareAndSwap(0, uint64(r.Lease))
			return !cutOff.Load() || uint64(r.Lease) != firstLease.Load()
		}}, 1, wire.TopicConfig{})
		ctx, other := within(t), bucketB(t, fc)
		first, err := lockerOf(bucketB(t, fc))(ctx, "lock")
		require.NoError(t, err)
		done, lostAt := first.Done(), make(chan time.Time, 1)
		go func() { <-done; lostAt <- time.Now() }()
		_, err = other.TryLock(ctx, "lock")
		require.ErrorIs(t, err, client.ErrLocked)

		cutOff.Store(true)
		second, err := lockerOf(other)(ctx, "lock")
		require.NoError(t, err)
		require.GreaterOrEqual(t, time.Since(<-lostAt), client.DefaultSessionTTL/10)
		cutOff.Store(false)
		require.ErrorIs(t, first.Unlock(ctx), client.ErrLockLost)
		time.Sleep(time.Second)
		require.NoError(t, second.Err())
	})
}

func TestLockIsLostWhenItsKeyIsDeleted(t *testing.T) {
	forEachLocker(t, func(t *testing.T, lockerOf func(*client.Bucket) locker) {
		fc := startWithBucket(t, fakebroker.Config{}, 1, wire.TopicConfig{})
		ctx, operator, lock := within(t), bucketB(t, fc), lockerOf(bucketB(t, fc))
		for _, held := range []time.Duration{0, time.Second} { // before and after the holder has begun to watch
			l, err := lock(ctx, "lock")
			require.NoError(t, err)
			time.Sleep(held)
			require.NoError(t, operator.Delete(ctx, "lock"))
			next, err := operator.TryLock(ctx, "lock")
			require.NoError(t, err)
			time.Sleep(time.Second)
			require.ErrorIs(t, l.Unlock(ctx), client.ErrLockLost)
			require.Equal(t, []string{"lock"}, keysWithPrefix(t, operator, ""))
			require.NoError(t, next.Unlock(ctx))
		}
	})
}

func TestCancelledLockLeavesNothingBehind(t *testing.T) {
	forEachLocker(t, func(t *testing.T, lockerOf func(*client.Bucket) locker) {
		ctx, cancel := context.WithCancel(within(t))
		defer cancel()
		fc := startWithBucket(t, fakebroker.Config{Produce: func(protocol.TopicPartition, batch.Header) fakebroker.Fault {
			if ctx.Err() != nil {
				return fakebroker.Fault{}
			}
			cancel()
			return fakebroker.Fault{Action: fakebroker.LoseAck}
		}}, 1, wire.TopicConfig{})
		b := bucketB(t, fc)
		_, err := lockerOf(b)(ctx, "lock")
		require.ErrorIs(t, err, context.Canceled)
		time.Sleep(time.Second)
		require.Len(t, fc.Log("b", 0), 2, "the key was created and deleted")
		require.Empty(t, keysWithPrefix(t, b, ""))
	})
}

func TestLockWithAnUnknownOutcomeEndsItsSession(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := bucketB(t, startWithBucket(t, fakebroker.Config{Produce: func(protocol.TopicPartition, batch.Header) fakebroker.Fault {
			return fakebroker.Fault{Action: fakebroker.AppendRefuse, Code: protocol.CodeProducerUnknown}
		}}, 1, wire.TopicConfig{}))
		s, err := b.NewSession()
		require.NoError(t, err)
		_, err = s.Lock(within(t), "lock")
		require.ErrorIs(t, err, client.ErrSessionEnded)
		time.Sleep(time.Second)
		require.Empty(t, keysWithPrefix(t, b, ""))
	})
}

func TestElection(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc := startWithBucket(t, fakebroker.Config{}, 1, wire.TopicConfig{})
		ctx, observer := within(t), bucketB(t, fc).Election("leader")
		_, err := observer.Leader(ctx)
		require.ErrorIs(t, err, client.ErrNoLeader)
		next, stop := iter.Pull2(observer.Observe(ctx))
		defer stop()
		expect := func(value string) {
			leader, err, _ := next()
			require.NoError(t, err)
			require.Equal(t, value, string(leader.Value))
		}
		expect("")
		first, err := bucketB(t, fc).Election("leader").Campaign(ctx, []byte("a"))
		require.NoError(t, err)
		expect("a")

		standby, elected := bucketB(t, fc).Election("leader"), make(chan *client.Leadership, 1)
		go func() {
			l, err := standby.Campaign(ctx, []byte("b"))
			assert.NoError(t, err)
			elected <- l
		}()
		time.Sleep(2 * client.DefaultSessionTTL)
		require.Empty(t, elected)
		leader, err := observer.Leader(ctx)
		require.NoError(t, err)
		require.Equal(t, client.ElectedLeader{Value: []byte("a"), Token: first.Token()}, leader)

		require.NoError(t, first.Resign(ctx))
		expect("")
		expect("b")
		second := <-elected
		done := second.Done()
		fc.Move("b", 0, 0, true) // no replica has a majority
		time.Sleep(client.DefaultSessionTTL)
		require.True(t, wait.IsClosed(done))
		require.ErrorIs(t, second.Err(), client.ErrLockLost)
	})
}

func TestElectionRunCampaignsAgainAndResignsLast(t *testing.T) {
	simulate(t, func(t *testing.T) {
		type callerKey struct{}
		fc := startWithBucket(t, fakebroker.Config{}, 1, wire.TopicConfig{})
		operator, election := bucketB(t, fc), bucketB(t, fc).Election("leader")
		ctx, cancel := context.WithCancel(context.WithValue(within(t), callerKey{}, "caller"))
		defer cancel()
		var tokens []client.Revision
		require.NoError(t, election.Run(ctx, nil, func(ctx context.Context, token client.Revision) error {
			require.Equal(t, "caller", ctx.Value(callerKey{}))
			if tokens = append(tokens, token); len(tokens) == 1 {
				require.NoError(t, operator.Delete(within(t), "leader"))
				<-ctx.Done()
				return ctx.Err()
			}
			cancel()
			<-ctx.Done()
			time.Sleep(time.Second)
			require.Equal(t, []string{"leader"}, keysWithPrefix(t, operator, ""), "it leads until it has finished")
			return ctx.Err()
		}))
		require.Len(t, tokens, 2)
		require.Greater(t, tokens[1], tokens[0])
		require.Empty(t, keysWithPrefix(t, operator, ""))

		fail := func(context.Context, client.Revision) error { return assert.AnError }
		require.ErrorIs(t, election.Run(within(t), nil, fail), assert.AnError)
		require.Empty(t, keysWithPrefix(t, operator, ""))
		require.ErrorIs(t, operator.Election("").Run(within(t), nil, fail), client.ErrInvalidKey)
	})
}

func TestRefusedGrantsDoNotDelayRenewals(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var overQuota atomic.Bool
		admit := func(r *wire.KeyRequest) error {
			if r.Op == wire.LeaseGrant && overQuota.Load() {
				return protocol.Errorf(protocol.CodeOverloaded, "the quota allows no lease")
			}
			return nil
		}
		ctx, b := within(t), bucketB(t, startWithBucket(t, fakebroker.Config{AdmitKeyRequest: admit}, 1, wire.TopicConfig{}))
		held, err := b.Lock(ctx, "held", client.WithSessionTTL(time.Second))
		require.NoError(t, err)
		overQuota.Store(true)
		var wg sync.WaitGroup
		for i := range 10 {
			wg.Go(func() {
				_, err := b.Lock(ctx, strconv.Itoa(i))
				assert.NoError(t, err)
			})
		}
		time.Sleep(2 * time.Second)
		overQuota.Store(false)
		wg.Wait()
		require.NoError(t, held.Err())
	})
}

func TestMoreLocksThanStreamsAreWatched(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx, b := within(t), bucketB(t, startWithBucket(t, fakebroker.Config{MaxStreams: 16}, 1, wire.TopicConfig{}))
		for i := range 30 {
			_, err := b.Lock(ctx, string(rune('A'+i)))
			require.NoError(t, err)
		}
		first, err := b.Lock(ctx, "lock")
		require.NoError(t, err)
		time.Sleep(3 * time.Second)
		require.NoError(t, first.Err())

		time.AfterFunc(time.Second/2, func() { assert.NoError(t, b.Delete(ctx, "lock")) })
		second, err := b.Lock(ctx, "lock")
		require.NoError(t, err)
		time.Sleep(2 * time.Second)
		require.ErrorIs(t, first.Err(), client.ErrLockLost)
		require.NoError(t, second.Unlock(ctx))
	})
}

func TestRepeatedLocksCostNoReadsAndHeldOnesNoWrites(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var reads, writes atomic.Int32
		ctx, b := within(t), bucketB(t, startWithBucket(t, fakebroker.Config{
			KeyRequest: func(_ protocol.BrokerID, r *wire.KeyRequest) bool {
				if r.Op == wire.KeyGet {
					reads.Add(1)
				}
				return true
			},
			Produce: func(protocol.TopicPartition, batch.Header) fakebroker.Fault {
				writes.Add(1)
				return fakebroker.Fault{}
			},
		}, 1, wire.TopicConfig{}))
		for range 5 {
			l, err := b.Lock(ctx, "0")
			require.NoError(t, err)
			require.NoError(t, l.Unlock(ctx))
		}
		_, err := b.Lock(ctx, "0")
		require.NoError(t, err)
		require.EqualValues(t, 1, reads.Load(), "only the first lock reads")
		writes.Store(0)
		for range 5 {
			_, err := b.TryLock(ctx, "0")
			require.ErrorIs(t, err, client.ErrLocked)
		}
		require.EqualValues(t, 1, writes.Load(), "only the first attempt writes")
	})
}

func TestACancelledCallDoesNotTakeAFreeLock(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx, b := within(t), bucketB(t, startWithBucket(t, fakebroker.Config{}, 1, wire.TopicConfig{}))
		s, err := b.NewSession()
		require.NoError(t, err)
		first, err := s.Lock(ctx, "first")
		require.NoError(t, err)
		cancelled, cancel := context.WithCancel(ctx)
		cancel()
		_, err = s.Lock(cancelled, "second")
		require.ErrorIs(t, err, context.Canceled)
		time.Sleep(time.Second)
		second, err := s.TryLock(ctx, "second")
		require.NoError(t, err)
		require.Equal(t, first.Token()+1, second.Token(), "nobody has held it in between")
	})
}

func TestALockThatMayNotBeReadIsRefusedAfterAFreeOne(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ctx, b := within(t), bucketB(t, startWithBucket(t, fakebroker.Config{AdmitKeyRequest: func(r *wire.KeyRequest) error {
			if string(r.Key) == "hidden" {
				return protocol.Errorf(protocol.CodeForbidden, "the key is outside the client's prefixes")
			}
			return nil
		}}, 1, wire.TopicConfig{}))
		_, err := b.Lock(ctx, "visible")
		require.NoError(t, err)
		for range 2 {
			_, err = b.Lock(ctx, "hidden")
			require.ErrorIs(t, err, client.ErrForbidden)
		}
		_, err = b.Create(ctx, "hidden", nil)
		require.NoError(t, err, "no lock remains")
	})
}
