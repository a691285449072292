package blackbox

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// TestALowQuotaIsKept: a publisher with a long queue gets no more than its rate, also at first, and all the rest once its quota is lifted.
func TestALowQuotaIsKept(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const records = 20_000
	e := up(t, 1, nil)
	e.createTopic(t, "calls", 1, 1)
	rate := uint64(20)
	token := e.identity(t, "slow", client.IdentityChange{
		Grant: []client.Rule{{Role: protocol.RolePublish, Topics: "calls"}}, Quota: &client.QuotaChange{RecordsPerSecond: &rate},
	})
	require.NoError(t, e.client.Admin().SwitchAccess(deadline(t, soon), true, false))
	var batches batchCounter
	began := time.Now()
	p, err := e.connect(t, client.WithToken(token), client.WithHooks(&batches)).Producer(deadline(t, soon), "calls")
	require.NoError(t, err)
	var acked atomic.Int64
	beyondTheBurst := make(chan struct{})
	for n := range records {
		require.NoError(t, p.Send(t.Context(), client.Record{Value: numbered(n)}, func(_ client.Receipt, err error) {
			if err == nil && acked.Add(1) == int64(2*rate) {
				close(beyondTheBurst)
			}
		}))
	}
	select {
	case <-beyondTheBurst:
	case <-deadline(t, soon).Done():
		t.Fatalf("only %d records were acknowledged", acked.Load())
	}
	got := acked.Load()
	require.LessOrEqual(t, float64(got), float64(rate)*(time.Since(began).Seconds()+1.2), "a second at once, and one batch")

	_, err = e.client.Admin().ChangeIdentity(deadline(t, soon), "slow", client.IdentityChange{Quota: &client.QuotaChange{RecordsPerSecond: new(uint64)}})
	require.NoError(t, err)
	require.NoError(t, p.Close(deadline(t, soon)))
	require.EqualValues(t, records, acked.Load())
	require.Less(t, batches.Load(), int64(records/10), "batches grow again")
}

type batchCounter struct{ atomic.Int64 }

func (c *batchCounter) OnBatch(client.BatchEvent) { c.Add(1) }
