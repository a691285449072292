package blackbox

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// TestRotIsRepaired flips a bit in a sealed segment of each broker in turn: the scrub of one that nobody reads, and a read
// of the leader's, find it and have it repaired by the others.
func TestRotIsRepaired(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	t.Run("in the segment's own file", func(t *testing.T) { rotIsRepaired(t, "1GiB", ".log") })
	t.Run("in a file that it shares with the journal", func(t *testing.T) { rotIsRepaired(t, "128KiB", ".0.bulk") })
}

func rotIsRepaired(t *testing.T, bulkBytes, suffix string) {
	e := up(t, 3, map[string]string{"topics.segment_bytes": "4MiB", "topics.scrub_every": "2s", "raft.bulk_bytes": bulkBytes})
	e.createTopic(t, "t", 1, 3)
	p, err := e.client.Producer(deadline(t, 20*time.Second), "t", client.WithCompression(client.NoCompression))
	require.NoError(t, err)
	const records = 40
	for n := range records {
		_, err := p.Publish(deadline(t, 20*time.Second), client.Record{Value: append(numbered(n), bytes.Repeat([]byte{byte(n)}, 256<<10)...)})
		require.NoError(t, err)
	}
	segmentsOf := func(broker string) []string {
		segments, err := filepath.Glob(filepath.Join(e.Dir(), "broker-"+broker, "data/partitions/*/data/log.*/*.log"))
		require.NoError(t, err)
		return segments
	}
	eventually(t, 20*time.Second, func() error { return atLeast(len(segmentsOf("*")), 9) }) // a follower may lag
	for _, b := range e.Brokers() {
		segments := segmentsOf(fmt.Sprint(b.ID))
		slices.Sort(segments)
		harmed := strings.TrimSuffix(segments[0], ".log") + suffix
		before, err := os.ReadFile(harmed)
		require.NoError(t, err)
		f, err := os.OpenFile(harmed, os.O_RDWR, 0)
		require.NoError(t, err)
		const at = 100_000
		_, err = f.WriteAt([]byte{before[at] ^ 1}, at)
		require.NoError(t, err)
		require.NoError(t, f.Close())
		eventually(t, 20*time.Second, func() error {
			now, err := os.ReadFile(harmed)
			require.NoError(t, err)
			if !bytes.HasPrefix(now, before) {
				return fmt.Errorf("%s is not repaired", harmed)
			}
			if text := metricsOf(t, b.Admin); !strings.Contains(text, "trunkline_fsm_segments_repaired_total 1\n") ||
				!strings.Contains(text, "trunkline_fsm_damaged_segments 0\n") {
				return fmt.Errorf("broker %d does not say that it repaired a segment", b.ID)
			}
			return nil
		})
		log, err := os.ReadFile(e.Log(b.ID))
		require.NoError(t, err)
		require.Contains(t, string(log), filepath.Base(segments[0]))
	}
}

func metricsOf(t *testing.T, admin string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(deadline(t, 5*time.Second), http.MethodGet, "http://"+admin+"/metrics", nil)
	require.NoError(t, err)
	resp, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return string(text)
}

// TestDamageThatIsNotRepairedEndsInASentence, which names the file and the way on, and not in a panic.
func TestDamageThatIsNotRepairedEndsInASentence(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	e := up(t, 1, nil)
	e.createTopic(t, "t", 1, 1)
	p, err := e.client.Producer(deadline(t, 20*time.Second), "t", client.WithCompression(client.NoCompression))
	require.NoError(t, err)
	var linked []string
	eventually(t, 20*time.Second, func() error { // a new cluster takes a moment to get its level
		_, err := p.Publish(deadline(t, 20*time.Second), client.Record{Value: make([]byte, 256<<10)})
		require.NoError(t, err)
		linked, _ = filepath.Glob(filepath.Join(e.Dir(), "broker-1/data/partitions/*/data/log.*/*.bulk"))
		return atLeast(len(linked), 1)
	})
	require.NoError(t, e.Stop(deadline(t, 30*time.Second), 1))
	require.NoError(t, os.Rename(linked[0], linked[0]+".away"))
	require.Error(t, e.Start(deadline(t, 20*time.Second), 1))
	eventually(t, 20*time.Second, func() error {
		if b, err := e.Broker(1); err != nil || b.PID != 0 {
			return errors.Join(errors.New("the broker runs"), err)
		}
		return nil
	})
	log, err := os.ReadFile(e.Log(1))
	require.NoError(t, err)
	require.NotContains(t, string(log), "goroutine ")
	require.Contains(t, string(log), filepath.Base(linked[0])+", which is missing; nothing was changed, and there is no other copy: restore")

	require.NoError(t, os.Rename(linked[0]+".away", linked[0]))
	require.NoError(t, e.Start(deadline(t, 20*time.Second), 1))
	require.NoError(t, e.WaitReady(deadline(t, 20*time.Second), 1))
}

// counters sums up the samples whose name, with the labels that are given, begins so.
func counters(metrics, name string) (sum float64) {
	for _, hit := range regexp.MustCompile(`(?m)^`+regexp.QuoteMeta(name)+`(?:\{[^}]*\})? (\S+)$`).FindAllStringSubmatch(metrics, -1) {
		var v float64
		_, _ = fmt.Sscan(hit[1], &v)
		sum += v
	}
	return sum
}
