package transaction

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestADelayedRequestCannotEndOrJoinALaterTransaction(t *testing.T) {
	simulate(t, func(w *world) {
		first := w.init(Producer{})
		old := w.write(Caller{}, first)
		second, err := w.end(first, false, true)
		require.NoError(w, err)
		again, err := w.end(first, false, true)
		require.NoError(w, err)
		require.Equal(w, second, again)

		w.write(Caller{}, second)
		_, err = w.end(first, false, true)
		requireCode(w, protocol.CodeProducerFenced, err)
		_, err = w.join(Caller{}, first, true)
		requireCode(w, protocol.CodeProducerFenced, err)
		_, err = w.data[0].Do(w.Context(), state.TransactionEnd(old, false))
		require.NoError(w, err)
		requireCode(w, protocol.CodeTransactionAborted, w.data[0].Prepare(w.Context(), state.TransactionPrepare(old, 2, new(oneRecord(0)))))

		_, err = w.end(second, true, true)
		require.NoError(w, err)
		require.Equal(w, [2]int{1, 0}, w.visible())
	})
}

func TestAnOlderConnectionCannotEndATransactionOfTheFirstVersion(t *testing.T) {
	simulate(t, func(w *world) {
		p := w.init(Producer{})
		older, newer := Caller{Connected: time.Now()}, Caller{Connected: time.Now().Add(time.Second)}
		w.write(older, p)
		_, err := w.End(w.Context(), newer, id, p, true, false)
		require.NoError(w, err)
		w.write(newer, p)
		_, err = w.End(w.Context(), older, id, p, true, false)
		require.ErrorIs(w, err, ErrStaleConnection)
		_, err = w.End(w.Context(), newer, id, p, false, false)
		require.NoError(w, err)
		require.Equal(w, [2]int{1, 0}, w.visible())
	})
}

func TestATimeoutSurvivesAFailoverAndIsRecoverable(t *testing.T) {
	simulate(t, func(w *world) {
		p := w.init(Producer{})
		w.write(Caller{}, p)
		time.Sleep(40 * time.Second)
		w.failover()
		time.Sleep(21 * time.Second)
		require.Equal(w, [2]int{}, w.visible())
		for _, bump := range []bool{false, true} {
			_, err := w.end(p, true, bump)
			requireCode(w, protocol.CodeTransactionAborted, err)
		}
		p = w.init(p)
		w.write(Caller{}, p)
		_, err := w.end(p, true, false)
		require.NoError(w, err)
		require.Equal(w, [2]int{1, 0}, w.visible())
	})
}

func TestACommitOfTheSecondVersionCanBeRepeatedInTheFirst(t *testing.T) {
	simulate(t, func(w *world) {
		p := w.init(Producer{})
		w.write(Caller{}, p)
		next, err := w.end(p, true, true)
		require.NoError(w, err)
		w.failover()
		_, err = w.end(p, true, false)
		require.NoError(w, err)
		_, err = w.end(p, false, false)
		requireCode(w, protocol.CodeInvalidTransactionState, err)

		w.write(Caller{}, next)
		_, err = w.end(p, true, false)
		requireCode(w, protocol.CodeProducerFenced, err)
		_, err = w.end(next, false, true)
		require.NoError(w, err)
		require.Equal(w, [2]int{1, 0}, w.visible())
	})
}

func TestANewProducerFencesTheOldOne(t *testing.T) {
	simulate(t, func(w *world) {
		zombie := w.init(Producer{})
		w.write(Caller{}, zombie)
		w.init(Producer{})
		require.Equal(w, [2]int{}, w.visible())
		_, err := w.end(zombie, true, true)
		requireCode(w, protocol.CodeProducerFenced, err)
		_, err = w.Init(w.Context(), Caller{}, id, time.Minute, zombie)
		requireCode(w, protocol.CodeProducerFenced, err)
	})
}

func TestTheProducerIDChangesWhenItsEpochsAreUsedUp(t *testing.T) {
	simulate(t, func(w *world) {
		p := w.init(Producer{})
		require.NoError(w, w.update(w.Context(), Caller{}, id, func(t *entry) error {
			t.Epoch, p.Epoch = maxEpoch, maxEpoch
			return nil
		}))
		w.write(Caller{}, p)
		next, err := w.end(p, true, true)
		require.NoError(w, err)
		require.NotEqual(w, p.ID, next.ID)
		require.Zero(w, next.Epoch)
		require.Equal(w, PartitionOf(id), PartitionOfProducer(next.ID))
		require.Equal(w, [2]int{1, 0}, w.visible())
	})
}

func TestADeposedCoordinatorDoesNotAnswerFromMemory(t *testing.T) {
	simulate(t, func(w *world) {
		p := w.init(Producer{})
		_, err := w.join(Caller{}, p, false)
		requireCode(w, protocol.CodeInvalidTransactionState, err)
		w.write(Caller{}, p)
		_, err = w.end(p, true, false)
		require.NoError(w, err)
		w.deposed.Store(true)
		_, err = w.end(p, true, false) // this may be meant for a transaction that only the successor knows
		requireCode(w, protocol.CodeNotLeader, err)
		_, err = w.Check(w.Context(), p.ID, 2)
		requireCode(w, protocol.CodeNotLeader, err)
	})
}

func TestAnIDBelongsToItsAccount(t *testing.T) {
	simulate(t, func(w *world) {
		_, err := w.Init(w.Context(), Caller{Account: "a"}, id, time.Minute, Producer{})
		require.NoError(w, err)
		w.failover()
		_, err = w.Init(w.Context(), Caller{Account: "b"}, id, time.Minute, Producer{})
		requireCode(w, protocol.CodeForbidden, err)
	})
}

func TestUnavailablePartitionsDoNotHoldUpADecision(t *testing.T) {
	simulate(t, func(w *world) {
		p := w.init(Producer{})
		join := &wire.JoinTransaction{ID: id, Producer: p.ID, Epoch: p.Epoch, Add: true}
		for n := range protocol.Partition(2 * maxParallel) {
			join.Partitions = append(join.Partitions, wire.Participant{Topic: 2, Partition: n})
		}
		_, err := w.Join(w.Context(), Caller{}, join)
		require.NoError(w, err)
		w.write(Caller{}, p)
		_, err = w.end(p, true, true)
		require.NoError(w, err)
		time.Sleep(2 * slotTime)
		require.Equal(w, [2]int{1, 0}, w.visible())
	})
}
