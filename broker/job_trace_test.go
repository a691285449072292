package broker

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

func describeSteps(t client.MessageTrace) []string {
	return xslices.Map(t.Steps, func(s client.TraceStep) string {
		return fmt.Sprint(s.Topic, " ", s.Subscription, " ", s.State, " ", s.Outcome, " ", s.Attempts, " ", s.Reason)
	})
}

func (s *sharedTopic) trace(topic string, id client.MessageID) []string {
	time.Sleep(3 * time.Second)
	t, err := s.operator.TraceMessage(s.Context(), topic, id)
	require.NoError(s, err)
	return describeSteps(t)
}

// failOnce runs a worker of texts for a second, whose job asks for a retry after a minute.
func (s *sharedTopic) failOnce(reason string) {
	ctx, cancel := context.WithTimeout(s.Context(), time.Second)
	defer cancel()
	_ = s.queue("texts", "send", client.JobPolicy{}).Run(ctx, func(context.Context, *client.Job) error {
		return client.RetryAfter(time.Minute, errors.New(reason))
	})
}

func TestTraceFollowsForwardsDeadLettersAndResends(t *testing.T) {
	simulateJobs(t, 3, func(s *sharedTopic) {
		deliver := s.queue("route", "deliver", client.JobPolicy{DeadLetterTopic: "dead"})
		began := time.Now()
		id := s.submit(s.operator, client.Record{Key: []byte("+4179")})
		s.failOnce("busy")
		require.Equal(s, []string{"texts send delayed  1 busy"}, s.trace("texts", id))

		time.Sleep(time.Minute)
		send := s.queue("texts", "send", client.JobPolicy{})
		require.NoError(s, send.Forward("route", s.nextJob(send)))
		require.NoError(s, deliver.Reject("barred", s.nextJob(deliver)))
		first := []string{"texts send finished forwarded 2 busy", "route deliver finished rejected 1 barred"}
		require.Equal(s, append(first, "dead  ready  0 no subscription selects it"), s.trace("texts", id))

		_, err := s.operator.Admin().ResendDeadLetters(s.Context(), "dead", func(*client.DeadLetter) (bool, error) { return true, nil })
		require.NoError(s, err)
		require.NoError(s, deliver.Ack(s.nextJob(deliver)))
		whole := append(first, "dead trunkline-resend finished forwarded 1 ", "route deliver finished done 1 ")
		require.Equal(s, whole, s.trace("texts", id))

		traces, err := s.operator.TraceKey(s.Context(), "route", "+4179", began, time.Time{})
		require.NoError(s, err)
		require.Len(s, traces, 1, "the resent record is a step of the first one")
		require.Equal(s, whole[1:], describeSteps(traces[0]))
		require.WithinDuration(s, began.Add(64*time.Second), traces[0].Steps[0].EndedAt, 5*time.Second)

		id.Offset++
		_, err = s.operator.TraceMessage(s.Context(), "texts", id)
		require.ErrorIs(s, err, client.ErrMessageNotFound)
	})
}

func TestTraceClaimsNoOutcomeForAMessageFromBeforeItsQueue(t *testing.T) {
	simulateJobs(t, 1, func(s *sharedTopic) {
		id := s.submit(s.operator, client.Record{})
		_, err := s.operator.Worker(s.Context(), "texts", "send", client.StartAt(client.Latest()))
		require.NoError(s, err)
		require.Equal(s, []string{"texts send finished  0 the queue began after it, or has not kept its outcome"}, s.trace("texts", id))
	})
}

func TestTraceKeepsEachRunOfAJob(t *testing.T) {
	simulateJobs(t, 1, func(s *sharedTopic) {
		id := s.submit(s.operator, client.Record{Key: []byte("k")})
		s.failOnce("busy")
		for _, to := range []client.Start{client.Latest(), client.Earliest()} {
			_, err := s.native.SeekSubscription(s.Context(), "texts", "send", client.Seek{To: to, Force: true})
			require.NoError(s, err)
		}
		require.Equal(s, []string{"texts send finished discarded 1 a seek skipped it", "texts send ready  0 "}, s.trace("texts", id))

		_, err := s.operator.TraceMessage(s.Context(), "texts", id, client.InSubscription("sned"))
		require.ErrorIs(s, err, client.ErrNotFound)
		_, err = s.operator.TraceKey(s.Context(), "texts", "k", time.Time{}, time.Time{}, client.InSubscription("sned"))
		require.ErrorIs(s, err, client.ErrNotFound)
	})
}

func TestReceiptHasTheLastFailureOfAJobThatWaited(t *testing.T) {
	simulateJobs(t, 1, func(s *sharedTopic) {
		s.submit(s.operator, client.Record{ReceiptTo: "receipts", ExpiresAfter: 10 * time.Second})
		s.failOnce("absent subscriber")
		time.Sleep(10 * time.Second)
		outcome, _ := client.ParseJobOutcome(s.settledRecords("receipts")[0])
		require.Equal(s, "expired: absent subscriber", outcome.Outcome+": "+outcome.Reason)
	})
}

func TestOutcomesOutliveTheirRecordsAndTheirLeader(t *testing.T) {
	const jobs = 12_000 // Their outcomes do not fit in memory.
	simulateJobs(t, 3, func(s *sharedTopic) {
		_, err := s.native.CreateTopic(s.Context(), "jobs", client.TopicSpec{Partitions: 1, Replicas: 3, QueueRetention: true})
		require.NoError(s, err)
		w := s.queue("jobs", "work", client.JobPolicy{})
		p, err := s.operator.Producer(s.Context(), "jobs")
		require.NoError(s, err)
		began := time.Now()
		first, err := s.operator.Publish(s.Context(), "jobs", client.Record{Key: []byte("7")})
		require.NoError(s, err)
		records := make([]client.Record, jobs)
		for n := range records {
			records[n].Key = []byte(strconv.Itoa(n))
		}
		require.NoError(s, p.PublishAll(s.Context(), records...).FirstErr())
		for range jobs + 1 {
			require.NoError(s, w.Ack(s.nextJob(w)))
		}
		require.NoError(s, w.Close(s.Context()))
		time.Sleep(time.Minute)
		require.ErrorIs(s, s.operator.CancelMessage(s.Context(), "jobs", first.ID()), client.ErrMessageNotFound)
		statuses, err := s.operator.LookUpMessage(s.Context(), "jobs", first.ID())
		require.NoError(s, err)
		require.Equal(s, client.OutcomeDone, statuses[0].Outcome)

		for id := range protocol.BrokerID(3) {
			cfg := s.p.brokers[id+1].cfg
			s.p.close(id + 1)
			s.p.open(cfg)
			s.p.await("it serves", s.p.ready)
		}
		require.Equal(s, []string{"jobs work finished done 1 "}, s.trace("jobs", first.ID()))
		traces, err := s.operator.TraceKey(s.Context(), "jobs", "7", began, time.Time{})
		require.NoError(s, err)
		require.Len(s, traces, 2)
		require.Equal(s, first.ID(), traces[0].ID)
		traces, err = s.operator.TraceKey(s.Context(), "jobs", "7", time.Time{}, began.Add(-time.Second))
		require.NoError(s, err)
		require.Empty(s, traces)
	})
}

func TestNoOutcomesAreKeptBeforeTheUpgradeIsFinalised(t *testing.T) {
	simulateSharedTopic(t, 1, meta.LevelRelease05-1, func(s *sharedTopic) {
		_, err := s.native.CreateTopic(s.Context(), "texts", client.TopicSpec{Partitions: 1})
		require.NoError(s, err)
		send := s.queue("texts", "send", client.JobPolicy{})
		id := s.submit(s.operator, client.Record{})
		require.NoError(s, send.Ack(s.nextJob(send)))
		require.Equal(s, []string{"texts send finished  0 the queue began after it, or has not kept its outcome"}, s.trace("texts", id))
	})
}
