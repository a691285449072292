package kafkaclients

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
)

// TestStreams counts words. The second instance starts without local state, so it must restore the counts from the
// compacted changelog. Both must purge the repartition topic.
func TestStreams(t *testing.T) {
	t.Parallel()
	s := newSession(t)
	input, output := s.createTopic("input", 2, nil), s.createTopic("output", 1, nil)
	for round := 1; round <= 2; round++ {
		s.produce(s.client, record(input, 0, nil, []byte("to be or not to be")), record(input, 1, nil, []byte("to do")))
		want := map[string]int{"to": 3 * round, "be": 2 * round, "or": round, "not": round, "do": round}

		instance := s.start("", java("java", "WordCount"), target.bootstrap, s.name, input, output, t.TempDir())
		s.eventually(func(context.Context) error {
			instance.RequireRunning()
			if got := s.counts(output); !maps.Equal(want, got) {
				return fmt.Errorf("the counts are %v, not %v", got, want)
			}
			return nil
		})
		s.eventually(func(ctx context.Context) error {
			starts, err := s.admin.ListStartOffsets(ctx, s.name+"-words-repartition")
			var purged int64
			starts.Each(func(o kadm.ListedOffset) { purged += o.Offset })
			if words := int64(8 * round); purged != words {
				return errors.Join(err, fmt.Errorf("%d of %d words are purged from the repartition topic", purged, words))
			}
			return nil
		})
		require.NoError(t, instance.Stop())
		require.Equal(t, want, s.counts(output))
	}
}

// counts returns the latest count of each word.
func (s *session) counts(topic string) map[string]int {
	counts := map[string]int{}
	for _, r := range s.readAll(topic) {
		n, err := strconv.Atoi(string(r.Value))
		require.NoError(s, err)
		counts[string(r.Key)] = n
	}
	return counts
}
