package kafkaclients

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/pause"
)

var kills = flag.Int("kills", 1, "how often TestPublishPause kills the leader")

// TestPublishPause kills the leader under a Java producer with default settings. It reports the longest time between
// two acknowledgements around each kill, and checks that every record is stored once and in order. It does not run in
// parallel with other tests.
func TestPublishPause(t *testing.T) {
	s := newSession(t)
	if target.nodes == nil {
		t.Skip("cannot kill the brokers of KAFKA_BOOTSTRAP")
	}
	topic := s.createTopic("paced", 1, nil)
	producer := s.start("", java("java", "Client"), "pace", target.bootstrap, topic)
	s.awaitAcknowledged(producer, time.Now())

	var pauses []time.Duration
	for range *kills {
		leader := s.awaitReplicas(topic)
		// The producer first runs undisturbed, which also lets its back-off return to the minimum.
		before := s.awaitAcknowledged(producer, time.Now().Add(2*time.Second))
		require.NoError(t, target.nodes.Kill(s.ctx(), leader))
		after := s.awaitAcknowledged(producer, time.Now())
		var longest time.Duration
		for i := len(before); i < len(after); i++ {
			longest = max(longest, after[i].Sub(after[i-1]))
		}
		pauses = append(pauses, longest)
		require.NoError(t, target.nodes.Start(s.ctx(), leader))
	}
	stats := pause.Of(pauses)
	t.Logf("publish pause: p50 %.0f ms, maximum %.0f ms, of %v", stats.P50, stats.Max, pauses)

	s.awaitReplicas(topic)
	require.NoError(t, producer.Stop())
	records := s.readAll(topic)
	require.Equal(t, len(producer.Lines()), len(records), "acknowledged and stored records")
	for i, r := range records {
		require.Equal(t, strconv.Itoa(i), string(r.Value))
	}
}

// awaitAcknowledged waits until a record that was sent after the given time is acknowledged. It returns the times of
// all acknowledgements so far.
func (s *session) awaitAcknowledged(producer *process, after time.Time) (times []time.Time) {
	s.Helper()
	parse := func(line string) (sent, acknowledged time.Time) {
		var from, to int64
		_, err := fmt.Sscan(line, &from, &to)
		require.NoError(s, err)
		return time.UnixMilli(from), time.UnixMilli(to)
	}
	var lines []string
	s.eventually(func(context.Context) error {
		producer.RequireRunning()
		if lines = producer.Lines(); len(lines) > 0 {
			if sent, _ := parse(lines[len(lines)-1]); sent.After(after) {
				return nil
			}
		}
		return errors.New("the producer receives no acknowledgements")
	})
	for _, line := range lines {
		_, acknowledged := parse(line)
		times = append(times, acknowledged)
	}
	return times
}
