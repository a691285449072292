package broker

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// reject rejects the next job of a topic's queue "work".
func (q *retainedQueue) reject(topic string, policy client.JobPolicy) {
	w, err := q.c.Worker(q.ctx, topic, "work", client.WithPolicy(policy))
	require.NoError(q.t, err)
	j, err := w.Receive(q.ctx)
	require.NoError(q.t, err)
	require.NoError(q.t, w.Reject("no number", j))
	require.NoError(q.t, w.Close(q.ctx))
	q.await("the job is final", func() bool {
		lags, err := q.c.Admin().Lag(q.ctx, topic)
		return err == nil && lags[0].Records == 0
	})
}

func (q *retainedQueue) firstDeadLetter(topic string) *client.DeadLetter {
	r, err := q.c.Reader(q.ctx, topic, client.StartAt(client.Earliest()), client.StopAtEnd())
	require.NoError(q.t, err)
	defer r.Close(q.ctx)
	m, err := r.Receive(q.ctx)
	require.NoError(q.t, err)
	letter, ok := client.ParseDeadLetter(m)
	require.True(q.t, ok)
	return letter
}

func TestAFailedJobIsKeptUnlessItsPolicyDropsIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newRetainedQueue(t, 3)
		admin := q.c.Admin()
		q.publishKeys("dropped")
		q.reject("jobs", client.JobPolicy{DeadLetterTopic: client.DropDeadLetters})
		_, err := admin.DescribeTopic(q.ctx, "jobs.dead")
		require.ErrorIs(t, err, client.ErrTopicNotFound)

		_, err = admin.SetSubscriptionPolicy(q.ctx, "jobs", "work", client.JobPolicy{})
		require.NoError(t, err)
		q.publishKeys("kept")
		q.reject("jobs", client.JobPolicy{})
		letter := q.firstDeadLetter("jobs.dead")
		require.Equal(t, "kept", string(letter.Message.Key))
		require.Equal(t, "no number", letter.Reason)
		dead, err := admin.DescribeTopic(q.ctx, "jobs.dead")
		require.NoError(t, err)
		require.Equal(t, 3, dead.Replicas)
		require.True(t, dead.Config.QueueRetention)
		require.EqualValues(t, 1<<30, dead.Config.RetentionBytes)
		_, err = admin.AlterTopic(q.ctx, "jobs.dead", client.TopicChange{QueueRetention: new(false), LogCompaction: new(true)})
		require.ErrorContains(t, err, "a subscription sends its dead letters there")
		lags, err := admin.Lag(q.ctx, "jobs")
		require.NoError(t, err)
		require.Equal(t, "jobs.dead", lags[0].DeadLetterTopic)

		sent, err := admin.ResendDeadLetters(q.ctx, "jobs.dead", func(*client.DeadLetter) (bool, error) { return true, nil })
		require.NoError(t, err)
		require.Equal(t, 1, sent)
		q.work("work", []string{"kept"})

		require.NoError(t, admin.DeleteTopic(q.ctx, "jobs"))
		q.await("the dead letters are deleted too", func() bool {
			_, err := admin.DescribeTopic(q.ctx, "jobs.dead")
			return errors.Is(err, client.ErrTopicNotFound)
		})
	})
}

func TestAJobThatWouldCircleIsKept(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		_, err := q.c.Admin().CreateTopic(q.ctx, "short", client.TopicSpec{})
		require.NoError(t, err)
		_, err = q.c.Publish(q.ctx, "short", client.Record{Key: []byte("text")})
		require.NoError(t, err)
		q.reject("short", client.JobPolicy{})
		q.reject("short.dead", client.JobPolicy{DeadLetterTopic: "short"})
		require.Equal(t, "text", string(q.firstDeadLetter("short.dead.dead").Message.Key))
	})
}

func TestATopicWithALongNameKeepsItsFailedJobs(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q, name := newRetainedQueue(t, 1), strings.Repeat("a", protocol.MaxNameBytes)
		_, err := q.c.Admin().CreateTopic(q.ctx, name, client.TopicSpec{})
		require.NoError(t, err)
		_, err = q.c.Publish(q.ctx, name, client.Record{Key: []byte("text")})
		require.NoError(t, err)
		q.reject(name, client.JobPolicy{})
		require.Equal(t, name, q.firstDeadLetter(protocol.DefaultDeadLetterTopic(name)).Topic)
	})
}

func TestAnOrderedQueuePreventsAddedPartitions(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		q.work("work", nil)
		for _, ordered := range []bool{true, false} {
			_, err := q.c.Admin().SetSubscriptionPolicy(q.ctx, "jobs", "work", client.JobPolicy{Ordered: ordered})
			require.NoError(t, err)
			_, err = q.c.Admin().AlterTopic(q.ctx, "jobs", client.TopicChange{Partitions: new(4)})
			require.Equal(t, ordered, errors.Is(err, &protocol.Error{Code: protocol.CodeInvalidConfig}), "%v", err)
			require.Equal(t, ordered, err != nil)
		}
	})
}

func TestAStoredQuotaLosesNoDeadLetter(t *testing.T) {
	simulate(t, func(t *testing.T) {
		q := newRetainedQueue(t, 1)
		admin := q.c.Admin()
		_, err := admin.ChangeIdentity(q.ctx, "tenant", client.IdentityChange{
			Create: true,
			Grant:  []client.Rule{{Role: protocol.RoleManage, Topics: "jobs"}}, Quota: &client.QuotaChange{StoredBytes: new(uint64(1 << 40))},
		})
		require.NoError(t, err)
		w, err := q.c.Worker(q.ctx, "jobs", "work")
		require.NoError(t, err)
		defer w.Close(q.ctx)
		const jobs = 30 // They exceed queueLimit, which the dead letters inherit.
		for i := range jobs {
			_, err := q.c.Publish(q.ctx, "jobs", largeJob(fmt.Sprint(i)))
			require.NoError(t, err)
			j, err := w.Receive(q.ctx)
			require.NoError(t, err)
			require.NoError(t, w.Reject("no number", j))
			time.Sleep(time.Second)
		}
		dead, err := admin.DescribeTopic(q.ctx, "jobs.dead")
		require.NoError(t, err)
		require.EqualValues(t, queueLimit, dead.Config.RetentionBytes)
		seen := map[string]bool{}
		q.await("all dead letters", func() bool {
			_, err := admin.ProcessDeadLetters(q.ctx, "jobs.dead", func(d *client.DeadLetter) (client.DeadLetterAction, error) {
				seen[string(d.Message.Key)] = true
				return client.DeadLetterDiscard, nil
			})
			require.NoError(t, err)
			time.Sleep(time.Second)
			return len(seen) == jobs
		})
	})
}

func TestRetentionKeepsAJobThatHasFailed(t *testing.T) {
	simulateJobs(t, 1, func(s *sharedTopic) {
		_, err := s.native.AlterTopic(s.Context(), "texts", client.TopicChange{Retention: new(30 * time.Second)})
		require.NoError(s, err)
		failed := s.submit(s.operator, client.Record{Key: []byte("failed")})
		s.failOnce("busy")
		s.submit(s.operator, client.Record{Key: []byte("never started")})
		time.Sleep(3 * time.Minute)
		require.Empty(s, s.settledRecords("texts"))
		letters := s.settledRecords("texts.dead")
		require.Len(s, letters, 1)
		require.Equal(s, "failed", string(letters[0].Key))
		require.Equal(s, "texts send finished expired 1 the topic's retention removed it", s.trace("texts", failed)[0])
	})
}

func TestDefaultDeadLettersAreReadByTheReadersOfTheirTopic(t *testing.T) {
	simulateSharedTopic(t, 1, meta.LevelRelease05, func(s *sharedTopic) {
		ctx := s.Context()
		read := func(c *client.Client) error {
			r, err := c.Reader(ctx, "calls.dead", client.StartAt(client.Earliest()), client.StopAtEnd())
			if err != nil {
				return err
			}
			defer r.Close(ctx)
			_, err = r.Receive(ctx)
			return err
		}
		earlier := s.app("earlier", consumes("calls.*", ""))
		tenant := s.app("tenant", client.Rule{Role: protocol.RoleManage, Topics: "calls"})
		(&retainedQueue{testCluster: s.p, ctx: ctx, c: tenant}).reject("calls", client.JobPolicy{})

		require.NoError(s, read(tenant))
		require.ErrorIs(s, read(earlier), client.ErrForbidden)
		require.ErrorIs(s, read(s.app("later", consumes("calls.*", ""))), client.ErrForbidden)
		require.NoError(s, read(s.app("support", consumes("calls.dead", ""))))
		sent, err := tenant.Admin().ResendDeadLetters(ctx, "calls.dead", func(*client.DeadLetter) (bool, error) { return true, nil })
		require.NoError(s, err)
		require.Equal(s, 1, sent)
	})
}
