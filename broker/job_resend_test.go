package broker

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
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

		dir := t.TempDir()
		_, err = archive.Export(s.Context(), s.operator, "texts", dir, archive.ExportOptions{})
		require.NoError(s, err)
		_, err = archive.Import(s.Context(), s.operator, dir, archive.ImportOptions{Topic: "copy", Compression: client.Zstd})
		require.NoError(s, err)
		for _, topic := range []string{"texts", "copy"} {
			require.Equal(s, []string{"first", "second"}, s.firstValues(topic, "billing", 2), topic)
			require.Equal(s, []string{"first", "second"}, s.firstValues(topic, "filtered", 2, client.WithKeys(client.Key("k"))), topic)
		}
	})
}

// firstValues returns what a new exclusive subscription gets first.
func (s *sharedTopic) firstValues(topic, name string, n int, options ...client.SubscribeOption) (values []string) {
	ctx, cancel := context.WithTimeout(s.Context(), 5*time.Second)
	defer cancel()
	sub, err := s.operator.Subscribe(s.Context(), topic, name, append(options, client.StartAt(client.Earliest()), client.WithConsumerName("send"))...)
	require.NoError(s, err)
	for range n {
		m, err := sub.Receive(ctx)
		require.NoError(s, err)
		values = append(values, string(m.Value))
	}
	return values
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

func TestARepeatGetsItsFirstIDsAlthoughTheRulesHaveChanged(t *testing.T) {
	simulateJobs(t, 1, func(s *sharedTopic) {
		_, err := s.native.CreateTopic(s.Context(), "orders", client.TopicSpec{Partitions: 2})
		require.NoError(s, err)
		records := []client.Record{{Partition: client.OnPartition(0)}, {Partition: client.OnPartition(1), DeliverAfter: time.Hour}}
		first := s.operator.PublishOnce(s.Context(), "orders", "a", records...)
		require.NoError(s, first.FirstErr())
		_, err = s.native.AlterTopic(s.Context(), "orders", client.TopicChange{Retention: new(10 * time.Minute)})
		require.NoError(s, err)
		time.Sleep(time.Second)

		again := s.operator.PublishOnce(s.Context(), "orders", "a", records...)
		require.NoError(s, again.FirstErr())
		require.Equal(s, first[1].Receipt.ID(), again[1].Receipt.ID())
		for _, r := range s.operator.PublishOnce(s.Context(), "orders", "b", records...) {
			require.ErrorContains(s, r.Err, "retention")
			require.ErrorContains(s, r.Err, "not appended: invalid_request")
		}
		records[0].Partition = client.OnPartition(1)
		require.ErrorContains(s, s.operator.PublishOnce(s.Context(), "orders", "a", records...).FirstErr(), "other records")
		require.Len(s, s.settledRecords("orders"), 2)
	})
}

func TestAResentJobFollowsItsKeyToAnAddedPartition(t *testing.T) {
	simulateJobs(t, 1, func(s *sharedTopic) {
		send := s.queue("texts", "send", client.JobPolicy{})
		for n := range 8 {
			s.submit(s.operator, client.Record{Key: fmt.Append(nil, n)})
			require.NoError(s, send.Reject("barred", s.nextJob(send)))
		}
		time.Sleep(3 * time.Second)
		_, err := s.native.AlterTopic(s.Context(), "texts", client.TopicChange{Partitions: new(4)})
		require.NoError(s, err)
		time.Sleep(3 * time.Second)
		_, err = s.native.ResendDeadLetters(s.Context(), "texts.dead", func(*client.DeadLetter) (bool, error) { return true, nil })
		require.NoError(s, err)
		for _, m := range s.settledRecords("texts") {
			if slices.ContainsFunc(m.Headers, func(h client.Header) bool { return h.Key == attr.OnlyFor }) {
				require.Equal(s, s.submit(s.operator, client.Record{Key: m.Key}).Partition, m.Partition)
			}
		}
		require.Len(s, s.settledRecords("texts"), 24)

		_, err = s.operator.Worker(s.Context(), "route", "deliver", client.WithPolicy(client.JobPolicy{DeadLetterTopic: "texts.dead"}))
		require.ErrorContains(s, err, "belongs to another topic")
	})
}
