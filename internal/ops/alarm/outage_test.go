package alarm

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
)

func TestAnOutageIsReportedAfterwards(t *testing.T) {
	var o outage
	for _, step := range []struct {
		second int64
		led    bool
	}{{0, false}, {60, true}, {61, false}, {63, true}, {70, false}, {99, false}} {
		o.observe(time.Unix(step.second, 0), step.led)
		require.Nil(t, o.pending, "neither the start nor an election is an outage")
	}
	o.observe(time.Unix(100, 0), true)

	b := clienttest.New(t)
	c := b.Connect(t)
	_, err := c.Admin().CreateTopic(t.Context(), "alarms", client.TopicSpec{Replicas: 1})
	require.NoError(t, err)
	w := Watcher{cfg: Config{Topic: "alarms", Connect: func(context.Context) (*client.Client, error) { return b.Connect(t), nil }}}
	require.NoError(t, w.raise(t.Context(), *o.pending))
	v, err := Open(t.Context(), c, "alarms")
	require.NoError(t, err)
	defer v.Close(t.Context())
	require.NoError(t, v.WithState(func(b *State) { require.Contains(t, b.Active()[0].Text, "for 30s") }))
}
