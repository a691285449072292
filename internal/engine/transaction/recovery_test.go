package transaction

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

func (w *world) recoverCoordinators() {
	synctest.Wait()
	for _, r := range w.replicas {
		r.ForceTimeline()
	}
	w.failover()
}

func TestASurvivorCannotCommit(t *testing.T) {
	recoveries := map[string]func(*world){"coordinator": (*world).recoverCoordinators, "participant": func(w *world) { w.generation.Add(1) }}
	histories := map[string]func(*world, *Producer){
		"ongoing":           func(w *world, p *Producer) { w.write(Caller{}, *p) },
		"begun in the tail": func(*world, *Producer) {},
		"a lost epoch":      func(w *world, p *Producer) { w.write(Caller{}, *p); p.Epoch++ },
		"many lost epochs":  func(_ *world, p *Producer) { p.Epoch += 9 },
	}
	for lost, loseTail := range recoveries {
		for name, history := range histories {
			for _, bump := range []bool{false, true} {
				t.Run(fmt.Sprint(lost, "/", name, "/", bump), func(t *testing.T) {
					simulate(t, func(w *world) {
						p := w.init(Producer{})
						history(w, &p)
						loseTail(w)
						w.requireRenewal(p, bump)
					})
				})
			}
		}
	}
}

func (w *world) requireRenewal(p Producer, bump bool) {
	_, err := w.join(Caller{}, p, true)
	requireCode(w, protocol.CodeTransactionAborted, err)
	w.failover()
	_, err = w.end(p, true, bump)
	requireCode(w, protocol.CodeTransactionAborted, err)
	require.Zero(w, w.visible())

	renew := func() Producer {
		if !bump {
			return w.init(p)
		}
		next, err := w.end(p, false, true)
		require.NoError(w, err)
		return next
	}
	next := renew()
	require.NotEqual(w, p.ID, next.ID)
	w.failover()
	require.Equal(w, next, renew(), "a repeat")
	_, err = w.Init(w.Context(), Caller{}, id, time.Minute, Producer{p.ID, p.Epoch + 1})
	requireCode(w, protocol.CodeProducerFenced, err)
	w.write(Caller{}, next)
	_, err = w.end(next, true, bump)
	require.NoError(w, err)
	require.Equal(w, [2]int{1, 0}, w.visible())
}

func TestARecoveryAbortsWithoutTheProducer(t *testing.T) {
	simulate(t, func(w *world) {
		w.write(Caller{}, w.init(Producer{}))
		w.recoverCoordinators()
		require.Zero(w, w.visible())
	})
}

func TestADecisionSurvivesARecovery(t *testing.T) {
	for _, bump := range []bool{false, true} {
		simulate(t, func(w *world) {
			p := w.init(Producer{})
			w.stalled[0].Store(new(state.TransactionEnd(w.write(Caller{}, p), true).String()))
			_, err := w.end(p, true, bump)
			require.NoError(w, err)
			w.recoverCoordinators()
			w.stalled[0].Store(nil)
			time.Sleep(time.Second)
			require.Equal(w, [2]int{1, 0}, w.visible())
			_, err = w.end(p, true, bump)
			require.Equal(w, bump, err == nil, "only its own epoch tells a repeat from the commit of a lost transaction")
		})
	}
}

func TestANativeTransactionRunsAgainAfterARecovery(t *testing.T) {
	simulate(t, func(w *world) {
		w.stalled[1].Store(new(state.TransactionPrepare(state.Transaction{}, 1, new(oneRecord(1))).String()))
		time.AfterFunc(time.Second, func() {
			w.generation.Add(1)
			w.stalled[1].Store(nil)
		})
		out, err := w.commit(1)
		require.NoError(w, err)
		require.Equal(w, protocol.CodeUnavailable, out.Aborted.Code)
		_, err = w.commit(2)
		require.NoError(w, err)
		require.Equal(w, [2]int{1, 1}, w.visible())
	})
}
