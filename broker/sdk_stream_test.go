package broker

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/stream"
)

func TestStreamProcessorTakesOver(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const keys, seconds, perWindow = 10, 10, 20
		p := newCluster(t, 3)
		defer p.closeAll()
		ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
		defer cancel()
		c := p.sdk(ctx)
		defer c.Close(ctx)
		for name, partitions := range map[string]int{"in": 2, "out": 1} {
			_, err := c.Admin().CreateTopic(ctx, name, client.TopicSpec{Partitions: partitions})
			require.NoError(t, err)
		}
		in, err := c.Producer(ctx, "in")
		require.NoError(t, err)
		want := map[string]string{}
		for i := range keys * perWindow * (seconds + 1) { // the last second closes the one before it
			key, second := strconv.Itoa(i%keys), int64(i/(keys*perWindow))
			require.NoError(t, in.Send(ctx, client.Record{Key: []byte(key), Value: []byte("1"), Timestamp: time.Unix(second, 0)}, nil))
			if second < seconds {
				want[fmt.Sprint(key, "@", second)] = strconv.Itoa(perWindow)
			}
		}
		require.NoError(t, in.Flush(ctx))

		first, stopFirst := context.WithCancel(ctx)
		defer stopFirst()
		var added atomic.Int32
		cfg, windows := stream.Config{Name: "sums", Input: "in", Batch: 130}, stream.Windows[int, int]{
			Size: time.Second,
			Add: func(_ context.Context, e stream.Event[int], sum *int) error {
				if *sum += e.Value; added.Add(1) == keys*perWindow*seconds/2 {
					stopFirst()
				}
				return nil
			},
			Emit: func(_ context.Context, w stream.Window, sum int, out *stream.Output) error {
				out.Publish("out", client.Record{Key: fmt.Append(nil, w.Key, "@", w.Start.Unix()), Value: []byte(strconv.Itoa(sum))})
				return nil
			},
		}
		require.NoError(t, stream.Aggregate(first, c, cfg, windows))
		other, done := p.sdk(ctx), make(chan error, 1)
		defer other.Close(ctx)
		go func() { done <- stream.Aggregate(ctx, other, cfg, windows) }()

		out, err := c.Reader(ctx, "out")
		require.NoError(t, err)
		got := map[string]string{}
		for range len(want) { // a duplicate would take the place of another result
			m, err := out.Receive(ctx)
			require.NoError(t, err)
			got[string(m.Key)] = string(m.Value)
		}
		require.Equal(t, want, got)
		cancel()
		require.NoError(t, <-done)
	})
}
