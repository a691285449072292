package kafkaclients

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestAProducerSurvivesTheRecreationOfItsTopic checks that the new topic has each acknowledged value from its first one
// on, once and in order.
func TestAProducerSurvivesTheRecreationOfItsTopic(t *testing.T) {
	for _, c := range libraries {
		if !slices.Contains([]string{"confluent-kafka", "franz-go", "sarama", "java"}, c.name) {
			continue
		}
		t.Run(c.name, func(t *testing.T) {
			s := newSession(t)
			topic := s.createTopic("counted", 1, nil)
			producer := s.start("", c.program, "count", target.bootstrap, topic)
			awaitMore := func() {
				s.Helper()
				want := len(producer.Lines()) + 200
				s.eventually(func(context.Context) error {
					producer.RequireRunning()
					if got := len(producer.Lines()); got < want {
						return fmt.Errorf("%d of %d records are acknowledged", got, want)
					}
					return nil
				})
			}
			awaitMore()
			_, err := s.admin.DeleteTopic(s.ctx(), topic)
			require.NoError(t, err)
			s.createTopic("counted", 1, nil)
			awaitMore()

			acknowledged := producer.Lines()
			var stored []int
			for _, r := range s.readAll(topic) {
				n, err := strconv.Atoi(string(r.Value))
				require.NoError(t, err)
				stored = append(stored, n)
			}
			require.NotEmpty(t, stored)
			require.IsIncreasing(t, stored)
			for _, line := range acknowledged {
				n, err := strconv.Atoi(line)
				require.NoError(t, err)
				_, found := slices.BinarySearch(stored, n)
				require.True(t, found || n < stored[0], "%d is lost", n)
			}
		})
	}
}
