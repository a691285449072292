package fsm

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// committedKeys returns the keys of the records that a reader of committed records receives.
func committedKeys(t *testing.T, m *Machine) (keys []string) {
	for at, stable := m.CommittedBounds(); at < stable; {
		b, err := m.ReadCommitted(at, 1, nil)
		require.NoError(t, err)
		it, err := batch.Records(b, batch.ReadOptions{})
		require.NoError(t, err)
		for r, ok := it.Next(); ok; r, ok = it.Next() {
			keys = append(keys, string(r.Key))
		}
		h := it.Header()
		at = h.Next()
	}
	return keys
}

// transactionStory leaves one transaction aborted and one open. The last entry commits that one.
func transactionStory(compacted bool) []logged {
	var l keyLog
	id := func(p protocol.ProducerID) state.Transaction {
		return state.Transaction{Producer: p, Number: 1, Deadline: math.MaxInt64}
	}
	prepare := func(p protocol.ProducerID, key string) state.Op {
		b := new(keyLog).put(key, "1", attr.KeyOptions{}).Payload()
		return state.TransactionPrepare(id(p), 1, &wire.TransactionPart{Batches: [][]byte{b}})
	}
	if compacted {
		l.add(state.KeysConfigure(keyindex.Config{}))
	}
	l.add(l.put("before", "1", attr.KeyOptions{}), prepare(10, "aborted"), prepare(11, "open"))
	l.add(l.put("after", "1", attr.KeyOptions{}), state.TransactionEnd(id(10), false))
	l.add(state.TransactionEnd(id(11), true))
	return l.entries
}

func TestTransactionsSurviveRestartAndSnapshot(t *testing.T) {
	for name, c := range map[string]struct {
		compacted       bool
		open, committed []string
	}{
		"log":     {false, []string{"before"}, []string{"before", "open", "after"}},
		"intents": {true, []string{"before", "after"}, []string{"before", "after", "open"}},
	} {
		t.Run(name, func(t *testing.T) {
			log := transactionStory(c.compacted)
			restarted, _ := tell(t, log[:len(log)-1])
			restored := newReplica(t, storefs.NewMem())
			restored.recover(restarted.snapshot())
			restarted.sync()
			old := restarted.m
			restarted.crash(nil)
			require.NoError(t, old.Close())
			for _, r := range []*replica{restarted, restored} {
				require.True(t, r.m.Transactional())
				require.Len(t, r.m.OpenTransactions(), 1)
				require.Equal(t, c.open, committedKeys(t, r.m))
				r.apply(log[len(log)-1])
				require.Equal(t, c.committed, committedKeys(t, r.m))
				closeReplica(t, r)
			}
		})
	}
}

func TestRetentionStopsAtOpenTransaction(t *testing.T) {
	log := transactionStory(false)
	l := keyLog{entries: log[:len(log)-1]}
	l.add(state.SetStart(4))
	r, _ := tell(t, l.entries)
	defer closeReplica(t, r)
	start, stable := r.m.CommittedBounds()
	require.EqualValues(t, 2, start)
	require.EqualValues(t, 2, stable)
}
