package backend

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/internal/queue"
	"github.com/trunkline/trunkline/protocol/batch"
)

func (b *Backend) AuthorizeWrite(w queue.PublishRequest) (queue.Quota, error) { return b.authorizeWrite(w) }

func VetBatch(who *access.Caller, b []byte) ([]byte, error) {
	return (&headerVetter{who: who}).batch(b, 1<<20)
}

func VetHeaders(who *access.Caller, all []batch.HeaderField) (_ []batch.HeaderField, refusedReceipts int) {
	v := headerVetter{who: who}
	all = v.headers(all)
	return all, v.receipts
}

// TestOneTimerWatchesACredential, however often rights change while the client is connected.
func TestOneTimerWatchesACredential(t *testing.T) {
	timers := 0
	p := &Principal{b: &Backend{cfg: Config{Now: func() time.Time {
		timers++
		return time.Now()
	}}}}
	ends := time.Now().Add(time.Hour)
	for range 3 {
		p.recheckAt(ends)
	}
	require.Equal(t, 1, timers)
	p.recheckAt(ends.Add(-time.Minute))
	require.Equal(t, 2, timers, "it ends earlier now")
	p.expiry.Stop()
}
