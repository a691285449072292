package blackbox

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// TestCompressionIsOnAndCounted: a producer with no options, and the broker's metrics.
func TestCompressionIsOnAndCounted(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	e := up(t, 1, nil)
	e.createTopic(t, "t", 1, 1)
	p, err := e.client.Producer(deadline(t, 20*time.Second), "t")
	require.NoError(t, err)
	value := bytes.Repeat([]byte(`{"from": "+41-44", "seconds": 17}`), 3000)
	_, err = p.Publish(deadline(t, 20*time.Second), client.Record{Value: value})
	require.NoError(t, err)
	b, err := e.Broker(1)
	require.NoError(t, err)
	eventually(t, 20*time.Second, func() error { // counted after the ack is on its way
		return atLeast(int(counters(metricsOf(t, b.Admin), "trunkline_session_published_uncompressed_bytes_total")), len(value))
	})
	require.Less(t, counters(metricsOf(t, b.Admin), "trunkline_session_published_bytes_total"), float64(len(value)/4))
}
