package budget

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestComputeDoesNotQueueBehindAnotherAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool("processors", "requests", 2)
		compute := func(account string) {
			assert.NoError(t, p.Compute(t.Context(), Holder{Account: account}, func() error { time.Sleep(time.Second); return nil }))
		}
		var flood sync.WaitGroup
		for range 50 {
			flood.Go(func() { compute("flood") })
		}
		synctest.Wait()
		assert.Equal(t, 1, p.Used(Holder{Account: "flood"}))
		began := time.Now()
		compute("quiet")
		assert.Equal(t, time.Second, time.Since(began))
		flood.Wait()
		assert.Zero(t, p.Usage().Used)
	})
}
