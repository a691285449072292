package client_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client/internal/fakebroker"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestPutsThatWaitForDiskSpaceYieldToADeletion(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const value = "a value that makes its batch longer than that of any one tombstone"
		var full atomic.Bool
		refusePuts := func(_ protocol.TopicPartition, h batch.Header) fakebroker.Fault {
			if full.Load() && int(h.Length) > batch.HeaderSize+len(value) {
				return fakebroker.Fault{Action: fakebroker.Refuse, Code: protocol.CodeDiskReserve}
			}
			return fakebroker.Fault{}
		}
		ctx, b := within(t), bucketB(t, startWithBucket(t, fakebroker.Config{Produce: refusePuts}, 1, wire.TopicConfig{}))
		mustPut(t, b, "old", value)
		full.Store(true)
		var wg sync.WaitGroup
		for i := range 5 {
			wg.Go(func() {
				_, err := b.Put(ctx, fmt.Sprint("new/", i), []byte(value))
				assert.ErrorIs(t, err, protocol.ErrDiskReserve)
			})
		}
		time.Sleep(time.Second)
		require.NoError(t, b.Delete(ctx, "old"))
		wg.Wait()

		time.AfterFunc(5*time.Second, func() { full.Store(false) })
		mustPut(t, b, "waits", value)
		require.Equal(t, []string{"waits"}, keysWithPrefix(t, b, ""))
	})
}
