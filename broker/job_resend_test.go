package broker

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

func TestExclusiveSubscriptionsDoNotGetAResentMessage(t *testing.T) {
	simulateJobs(t, 1, func(s *sharedTopic) {
		send := s.queue("texts", "send", client.JobPolicy{DeadLetterTopic: "dead"})
		s.submit(s.operator, client.Record{Key: []byte("k"), Value: []byte("first")})
		require.NoError(s, send.Reject("barred", s.nextJob(send)))
		require.Len(s, s.settledRecords("dead"), 1)
		_, err := s.native.ResendDeadLetters(s.Context(), "dead", func(*client.DeadLetter) (bool, error) { return true, nil })
		require.NoError(s, err)
		require.NoError(s, send.Ack(s.nextJob(send)))
		s.submit(s.operator, client.Record{Key: []byte("k"), Value: []byte("second")})
		require.Len(s, s.settledRecords("texts"), 3, "a reader sees the whole log")

		for name, options := range map[string][]client.SubscribeOption{"billing": nil, "filtered": {client.WithKeys(client.Key("k"))}} {
			sub, err := s.operator.Subscribe(s.Context(), "texts", name, append(options, client.StartAt(client.Earliest()))...)
			require.NoError(s, err)
			for _, want := range []string{"first", "second"} {
				ctx, cancel := context.WithTimeout(s.Context(), 5*time.Second)
				m, err := sub.Receive(ctx)
				cancel()
				require.NoError(s, err)
				require.Equal(s, want, string(m.Value), name)
			}
		}
	})
}

func TestAnIdempotencyKeyRefusesOtherRecordsInAllPartitions(t *testing.T) {
	simulateJobs(t, 1, func(s *sharedTopic) {
		_, err := s.native.CreateTopic(s.Context(), "orders", client.TopicSpec{Partitions: 8})
		require.NoError(s, err)
		publish := func(customer int) client.PublishResults {
			return s.operator.PublishOnce(s.Context(), "orders", "order-17", client.Record{Key: fmt.Append(nil, customer)})
		}
		require.NoError(s, publish(0).FirstErr())
		for customer := 1; customer < 30; customer++ {
			require.ErrorIs(s, publish(customer).FirstErr(), &protocol.Error{Code: protocol.CodeInvalidRequest})
		}
		require.True(s, publish(0)[0].Receipt.Duplicate)
		require.Len(s, s.settledRecords("orders"), 1)
	})
}
