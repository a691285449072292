package coordinator

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/consume/consumetest"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

type replica struct {
	*consumetest.Partition
	proposals atomic.Int32
}

func (*replica) ReadIndex(context.Context) error { return nil }

func (r *replica) ProposeIn(lost <-chan struct{}, o state.Op, patient bool, done func(state.Result, error)) {
	r.proposals.Add(1)
	r.Partition.ProposeIn(lost, o, patient, done)
}

func (r *replica) failWith(err error) { r.FailWith(func(string) error { return err }) }

// keys is a State that loads the names of all keys.
type keys struct {
	*Instance
	w     *world
	names []string
}

func (k *keys) Load() error {
	if k.w.damaged.Load() {
		return keyindex.ErrDamaged
	}
	k.w.loads.Add(1)
	return k.Partition.ViewKeys(func(v *keyindex.View) error {
		return v.Entries(nil, nil, func(key []byte, _ keyindex.Entry) bool {
			k.names = append(k.names, string(key))
			return true
		})
	})
}

func (k *keys) Unload() { k.w.inMemory.Add(-1) }

func (k *keys) put(name string) <-chan struct{} {
	return k.Writer.Enqueue(batch.Record{Key: []byte(name), Value: []byte("v")})
}

// world has a topic with one partition, which this broker leads.
type world struct {
	*testing.T
	*Manager[*keys]
	part    *replica
	damaged atomic.Bool

	loads, inMemory, warnings atomic.Int32
}

// Write receives the log.
func (w *world) Write(line []byte) (int, error) {
	w.warnings.Add(1)
	return len(line), nil
}

func simulate(t *testing.T, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, part: &replica{Partition: consumetest.NewCompacted(keyindex.Config{})}}
		w.Manager = NewManager(Config{
			Topic: "t", Contents: "keys", Partitions: 1, Producer: protocol.InternalProducer("test"),
			Partition: func(protocol.Partition) (Partition, bool) { return w.part, true },
			Now:       time.Now, Log: slog.New(slog.NewTextHandler(w, nil)),
		}, func(in *Instance) *keys {
			w.inMemory.Add(1)
			return &keys{Instance: in, w: w}
		})
		defer func() {
			w.Close()
			require.Zero(t, w.inMemory.Load(), "every state is unloaded once")
		}()
		test(w)
	})
}

func (w *world) get() *keys {
	w.Helper()
	k, err := w.Get(w.Context(), 0)
	require.NoError(w, err)
	return k
}

func (w *world) wantNotLeader(p protocol.Partition) {
	w.Helper()
	_, err := w.Get(w.Context(), p)
	require.ErrorIs(w, err, protocol.ErrNotLeader)
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestALeaderLoadsOnceAndStaysIdle(t *testing.T) {
	simulate(t, func(w *world) {
		w.BecameLeader(0)
		synctest.Wait()
		require.EqualValues(w, 1, w.loads.Load())
		var visits atomic.Int32
		w.Every(time.Minute, func(*keys) { visits.Add(1) })
		w.BecameLeader(0)
		pass(time.Hour)
		require.Equal(w, []*keys{w.get()}, w.Running())
		require.EqualValues(w, 60, visits.Load())
		require.EqualValues(w, 1, w.part.proposals.Load())
		w.wantNotLeader(1)
	})
}

func TestAnInstanceEndsWithItsLeadership(t *testing.T) {
	simulate(t, func(w *world) {
		old := w.get()
		require.NoError(w, old.Await(w.Context(), old.put("a")))
		require.NoError(w, old.Confirm(w.Context()))
		w.part.Lose()
		require.ErrorIs(w, old.Confirm(w.Context()), protocol.ErrNotLeader)
		require.ErrorIs(w, old.Await(w.Context(), old.put("b")), protocol.ErrNotLeader)
		w.wantNotLeader(0)
		pass(time.Hour)
		require.Empty(w, w.Running())
		require.Zero(w, w.inMemory.Load())
		require.Zero(w, w.warnings.Load())
		w.part.Lead()
		require.Equal(w, []string{"a"}, w.get().names)
	})
}

func TestASuccessorLoadsTheAppendThatWasInFlight(t *testing.T) {
	simulate(t, func(w *world) {
		old := w.get()
		w.part.Delay(func() time.Duration { return time.Second })
		old.put("in flight")
		synctest.Wait()
		old.put("queued")
		old.Fail(errors.New("failed"))
		require.Equal(w, []string{"in flight"}, w.get().names)
	})
}

func TestASuccessorWaitsForThePreviousInstance(t *testing.T) {
	simulate(t, func(w *world) {
		old := w.get()
		old.Go(func() { time.Sleep(time.Minute) })
		old.Fail(errors.New("failed"))
		old.Go(func() { w.Error("a stopped instance has started a goroutine") })
		ctx, cancel := context.WithTimeout(w.Context(), time.Second)
		defer cancel()
		_, err := w.Get(ctx, 0)
		require.ErrorIs(w, err, protocol.ErrTimeout)
		require.EqualValues(w, 1, w.part.proposals.Load(), "the fence must follow the end of the previous instance")
		require.EqualValues(w, 2, w.inMemory.Load())
		require.NotSame(w, old, w.get())
		require.EqualValues(w, 1, w.inMemory.Load())
	})
}

func TestAFailedInstanceIsReplacedWithoutACall(t *testing.T) {
	simulate(t, func(w *world) {
		old := w.get()
		w.part.failWith(protocol.ErrOutcomeUnknown)
		require.ErrorIs(w, old.Await(w.Context(), old.put("a")), protocol.ErrNotLeader)
		w.part.failWith(nil)
		pass(retryPause)
		require.EqualValues(w, 2, w.loads.Load())
		require.EqualValues(w, 1, w.warnings.Load())
	})
}

func TestFailedCallsDoNotMultiplyTheRetries(t *testing.T) {
	simulate(t, func(w *world) {
		w.part.failWith(protocol.ErrNoQuorum)
		for range 50 {
			w.wantNotLeader(0)
			pass(time.Millisecond)
		}
		pass(10 * retryPause)
		require.EqualValues(w, 50+10, w.part.proposals.Load())
		require.Zero(w, w.warnings.Load())
	})
}

func TestFailedLoadsBackOff(t *testing.T) {
	simulate(t, func(w *world) {
		w.damaged.Store(true)
		w.wantNotLeader(0)
		pass(10 * maxBackoff)
		require.Less(w, int(w.part.proposals.Load()), 20)
		w.damaged.Store(false)
		pass(retryPause + maxBackoff)
		require.EqualValues(w, 1, w.loads.Load())
		w.get().Fail(errors.New("failed"))
		pass(retryPause)
		require.EqualValues(w, 2, w.loads.Load(), "a successful load resets the backoff")
	})
}

func TestCloseFailsCallsAndWaitsForGoroutines(t *testing.T) {
	simulate(t, func(w *world) {
		k, returned := w.get(), make(chan struct{})
		var err error
		k.Go(func() {
			err = k.Await(w.Context(), nil)
			time.Sleep(time.Second)
			close(returned)
		})
		w.Close()
		require.True(w, wait.IsClosed(returned))
		require.ErrorIs(w, err, protocol.ErrNotLeader)
		w.wantNotLeader(0)
	})
}
