package queue

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/feed/feedtest"
	"github.com/trunkline/trunkline/internal/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// BenchmarkNextLeader measures from the beginning of a leadership to the first message at a worker, beside messages that wait for another attempt.
func BenchmarkNextLeader(b *testing.B) {
	for _, open := range []int{0, state.MaxOpenJobs} {
		b.Run(fmt.Sprint(open), func(b *testing.B) {
			p := feedtest.New()
			records := make([]batch.Record, 1000)
			for i := range records {
				records[i] = text("", string(make([]byte, 256)))
			}
			c := &cluster{t: &testing.T{}, partitions: []*feedtest.Partition{p}}
			for n := range open/1000 + 1 {
				for i := range records {
					records[i].Key = fmt.Append(nil, "key", n*1000+i)
				}
				c.publish(0, records...)
			}
			later := time.Now().Add(time.Hour).UnixMilli()
			_, err := p.Do(b.Context(), state.QueueOpen("work", 0, (&wire.Policy{Ordered: true}).Append(nil)))
			require.NoError(b, err)
			for number, from := protocol.Lease(1), 0; from < open; number, from = number+1, from+1000 {
				step := state.Step{Number: number, Previous: number - 1, Changes: []state.Change{
					{Kind: state.Grant, From: protocol.Offset(from), Count: 1000},
					{Kind: state.Retry, From: protocol.Offset(from), Count: 1000, Held: number, At: later},
				}}
				r, err := p.Do(b.Context(), state.QueueStep("work", &step))
				require.NoError(b, err)
				require.Zero(b, r.B)
			}
			for b.Loop() {
				q := &queue{m: New(Config{}), s: &subscription{key: key{topic, "work"}, queues: map[protocol.Partition]*queue{}}, p: p, pages: pages{p: p}, lost: make(chan struct{})}
				if !q.begin() {
					b.Fatal("nothing to serve")
				}
				for q.shelf.count == 0 {
					q.scan()
				}
			}
		})
	}
}
