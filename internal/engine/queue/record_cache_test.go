package queue

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestScatteredMessagesShareTheirReads counts how often the log is decoded for messages that are not delivered in its order.
func TestScatteredMessagesShareTheirReads(t *testing.T) {
	const messages, size = 2 * maxBlocked, 200
	for name, tc := range map[string]struct {
		ordered       bool
		cache, passes int64
	}{
		"own times":                {cache: 64 << 20, passes: 4},
		"own times, a small cache": {cache: messages * size, passes: 25}, // of which it gets about a quarter
		"few keys":                 {ordered: true, cache: 64 << 20, passes: 5},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				pool, random := budget.NewPool("", "", int(tc.cache)), rand.New(rand.NewPCG(1, 1))
				c := newCluster(t, 1, failOnErrorLog(t), func(cfg *Config) { cfg.Budgets.JobRecords = pool })
				value := func(i int) string { return fmt.Sprintf("%0*d", size, i) }
				c.publishEach(messages, func(i int) batch.Record {
					if tc.ordered {
						return text(strconv.Itoa(random.IntN(900)), value(i))
					}
					return text("", value(i), attr.DeliverAt, after(time.Duration(1+random.IntN(500))*time.Second))
				})
				w := c.worker(100, &wire.Policy{Ordered: tc.ordered})
				for done := 0; done < messages; {
					jobs := append(w.next(1), w.next(len(w.got))...)
					for _, j := range jobs {
						require.Equal(t, value(int(j.offset)), j.value)
					}
					w.settle(wire.VerdictAck, wire.NoMillis, "", jobs...)
					synctest.Wait()
					require.LessOrEqual(t, int64(pool.Usage().Used), tc.cache)
					done += len(jobs)
				}
				require.Less(t, c.m.queue(firstPartition, "work").cache.bytesRead.Load()/(messages*size), tc.passes)
				require.Zero(t, int64(pool.Usage().Used))
			})
		})
	}
}

func TestCachedRecordsKeepNilAndEmptyApart(t *testing.T) {
	for _, r := range []batch.Record{
		{Key: []byte{}, Timestamp: -1},
		{Value: []byte{}, Headers: []batch.HeaderField{{}, {Key: "k", Value: []byte{}}}},
		text("key", "value", "a", "b"),
	} {
		require.Equal(t, r, decodeRecord(encodeRecord(nil, &r)))
	}
}
