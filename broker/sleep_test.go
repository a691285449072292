package broker

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// sleepyCluster has three brokers whose partitions sleep after a second.
type sleepyCluster struct {
	*testCluster
	ctx context.Context
	c   *client.Client
}

// producerSettles is when an idle producer has moved its stream to the leader, and would not open it again.
const producerSettles = 3 * time.Minute

func sleepingSoon(cfg Config) Config {
	cfg.Topics.SleepAfter, cfg.Topics.RetainEvery = time.Second, time.Second
	return cfg
}

func newSleepyCluster(t *testing.T) *sleepyCluster {
	skipIfShort(t)
	ctx, cancel := context.WithTimeout(context.Background(), 30*soon)
	s := &sleepyCluster{testCluster: newClusterWith(t, 3, sleepingSoon), ctx: ctx}
	s.c = s.sdk(ctx)
	t.Cleanup(func() { s.c.Close(ctx); cancel() })
	return s
}

// create returns the only partition of a new topic.
func (s *sleepyCluster) create(name string, config client.TopicConfig) protocol.TopicPartition {
	topic, err := s.c.Admin().CreateTopic(s.ctx, name, client.TopicSpec{Partitions: 1, TopicConfig: config})
	require.NoError(s.t, err)
	return protocol.TopicPartition{Topic: topic.ID}
}

func (s *sleepyCluster) send(topic string, want protocol.Offset) {
	s.t.Helper()
	receipt, err := s.c.Publish(s.ctx, topic, client.Record{Key: []byte("k"), Value: []byte("k")})
	require.NoError(s.t, err)
	require.EqualValues(s.t, want, receipt.Offset)
}

// sleepsAt reports whether the replicas on all running brokers sleep with these bounds.
func (s *sleepyCluster) sleepsAt(tp protocol.TopicPartition, start, next protocol.Offset) func() bool {
	return func() bool {
		for _, b := range s.brokers {
			if r, sleeps := b.controller.Sleeping(tp); !sleeps || r.Start != start || r.Next != next {
				return false
			}
		}
		return true
	}
}

func (s *sleepyCluster) leaderOf(tp protocol.TopicPartition) protocol.BrokerID {
	leader, _ := s.any().controller.Route(tp)
	return leader
}

func (s *sleepyCluster) restart(ids ...protocol.BrokerID) {
	var configs []Config
	for _, id := range ids {
		if s.brokers[id] != nil {
			s.close(id)
		}
		configs = append(configs, sleepingSoon(s.founder(id)))
	}
	s.start(configs...)()
	s.await("ready", s.ready)
}

func (s *sleepyCluster) epochOf(tp protocol.TopicPartition) protocol.Epoch {
	r, sleeps := s.any().controller.Sleeping(tp)
	require.True(s.t, sleeps)
	return r.Epoch
}

func TestAnIdlePartitionSleepsThroughListsAndRestarts(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		tp := s.create("texts", client.TopicConfig{})
		s.send("texts", 0)
		time.Sleep(producerSettles)
		epoch := s.epochOf(tp)
		s.restart(1, 2, 3)

		d, err := s.c.Admin().DescribeTopic(s.ctx, "texts")
		require.NoError(t, err)
		require.Equal(t, s.leaderOf(tp), d.Partitions[0].Leader)
		require.EqualValues(t, 1, d.Partitions[0].Next)
		reports, err := s.any().verifyReplicas(s.ctx, "texts")
		require.NoError(t, err)
		require.Equal(t, "equal", reports.Replicas[0].Peers[0].Result)
		require.NoError(t, s.any().CaughtUp(s.ctx))
		time.Sleep(time.Minute)
		require.Equal(t, epoch, s.epochOf(tp), "nothing has woken it")

		begun := time.Now()
		s.send("texts", 1)
		require.Less(t, time.Since(begun), 100*time.Millisecond, "the election waits for no timer")
	})
}

func TestASleepingPartitionOutlivesItsLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		tp := s.create("texts", client.TopicConfig{})
		s.send("texts", 0)
		time.Sleep(producerSettles)
		epoch, leader := s.epochOf(tp), s.leaderOf(tp)
		s.close(leader)
		time.Sleep(10 * time.Second)
		require.Equal(t, epoch, s.epochOf(tp), "the failover does not wake it")
		require.Equal(t, 1, s.brokers[s.leaderOf(tp)].controller.Health().AtMinQuorum-s.metadataAtRisk(s.leaderOf(tp)))

		s.send("texts", 1)
		s.await("sleep without the absent replica", s.sleepsAt(tp, 0, 2))
		s.restart(leader)
		s.await("the replica that has returned catches up unasked", s.sleepsAt(tp, 0, 2))

		last := s.leaderOf(tp)
		s.close(1+last%3, 1+(last+1)%3)
		s.await("health reports the lost majority", func() bool { return s.any().controller.Health().LeaderlessTotal == 1 })
	})
}

// metadataAtRisk is what the metadata adds to the health of a broker while another is down.
func (s *sleepyCluster) metadataAtRisk(id protocol.BrokerID) int {
	if s.any().meta.Leader() == id {
		return 1
	}
	return 0
}

func TestRetentionWakesAPartitionWithoutItsLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		tp := s.create("texts", client.TopicConfig{Retention: 40 * time.Second})
		s.send("texts", 0)
		s.await("sleep", s.sleepsAt(tp, 0, 1))
		s.close(s.leaderOf(tp))
		time.Sleep(25 * time.Second)
		require.True(t, s.sleepsAt(tp, 0, 1)(), "the record is not old enough")
		s.await("the record is removed", s.sleepsAt(tp, 1, 1))
	})
}

func TestAShorterRetentionReachesASleepingPartition(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		tp := s.create("texts", client.TopicConfig{})
		s.send("texts", 0)
		s.await("sleep", s.sleepsAt(tp, 0, 1))
		s.restart(1, 2, 3)
		_, err := s.c.Admin().AlterTopic(s.ctx, "texts", client.TopicChange{Retention: new(5 * time.Second)})
		require.NoError(t, err)
		s.await("the record is removed", s.sleepsAt(tp, 1, 1))
	})
}

func TestAQueueSleepsOnlyWhenItsJobsAreFinished(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		tp := s.create("jobs", client.TopicConfig{})
		q := &retainedQueue{s.testCluster, s.ctx, s.c, tp}
		q.work("work", nil)
		s.await("sleep", s.sleepsAt(tp, 0, 0))
		_, err := s.c.Publish(s.ctx, "jobs", client.Record{Key: []byte("k"), Value: []byte("k"), DeliverAt: time.Now().Add(30 * time.Second)})
		require.NoError(t, err)
		time.Sleep(20 * time.Second)
		_, runs := s.any().controller.Get(tp)
		require.True(t, runs)
		q.work("work", []string{"k"})
		s.await("sleep", s.sleepsAt(tp, 0, 1))
	})
}

func TestAReaderOnAFollowerKeepsThePartitionAwake(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		tp := s.create("texts", client.TopicConfig{})
		s.send("texts", 0)
		time.Sleep(producerSettles)
		epoch, follower := s.epochOf(tp), s.brokers[1+s.leaderOf(tp)%3]
		leave := follower.controller.Visit(s.ctx, tp)
		time.Sleep(time.Minute)
		leave()
		s.await("sleep", s.sleepsAt(tp, 0, 1))
		require.Equal(t, epoch+1, s.epochOf(tp), "one election has served the whole visit")
	})
}

func TestAReplicaWithoutAValidRecordStartsAndSleepsAgain(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		tp := s.create("texts", client.TopicConfig{})
		s.send("texts", 0)
		s.await("sleep", s.sleepsAt(tp, 0, 1))
		epoch := s.epochOf(tp)
		s.close(2)
		records := storefs.Glob(host.FS, s.config(2).DataDir, "partitions/*/asleep-1")
		require.Len(t, records, 1)
		f, err := host.FS.Create(records[0])
		require.NoError(t, err)
		_, err = f.Write([]byte("half a record"))
		require.NoError(t, err)
		require.NoError(t, f.Close())
		s.restart(2)
		s.await("sleep", s.sleepsAt(tp, 0, 1))
		require.Greater(t, s.epochOf(tp), epoch)
	})
}

func TestMorePartitionsThanFitAreServedInTurn(t *testing.T) {
	simulate(t, func(t *testing.T) {
		skipIfShort(t)
		host.Memory = 64 << 20
		ctx, cancel := context.WithTimeout(t.Context(), 10*soon)
		defer cancel()
		p := newCluster(t, 1)
		c, b := p.sdk(ctx), p.any()
		defer c.Close(ctx)
		limit := b.budgets.awakeLimit(0).Replicas
		_, err := c.Admin().CreateTopic(ctx, "wide", client.TopicSpec{Partitions: limit + 1})
		require.ErrorIs(t, err, client.ErrLimitExceeded, "one consumer could not read it")
		require.ErrorContains(t, err, "its memory")

		for i := range limit + 20 {
			p.topic(fmt.Sprint("t", i), 1, 1)
		}
		p.await("the replicas are known", func() bool { n, _ := b.controller.Counts(); return n == limit+20 })
		require.LessOrEqual(t, b.controller.Awake().Used, limit/2)
		var all []protocol.TopicPartition
		for i := range limit + 20 {
			topic, _ := b.meta.Image().TopicNamed(fmt.Sprint("t", i))
			all = append(all, protocol.TopicPartition{Topic: topic.ID})
		}
		require.ErrorIs(t, b.controller.Wake(all...), protocol.ErrOverloaded)
		require.LessOrEqual(t, b.controller.Awake().Used, limit/2, "a request that cannot be served wakes nothing")
		fit := b.controller.Awake().Limit
		require.NoError(t, b.controller.Wake(all[:fit]...))
		refusal := b.controller.Wake(all[limit+19])
		require.LessOrEqual(t, b.controller.Awake().Used, limit)
		require.ErrorIs(t, refusal, protocol.ErrOverloaded)
		require.ErrorContains(t, refusal, "its memory allows")

		begun := time.Now()
		_, err = c.Publish(ctx, fmt.Sprint("t", limit+19), client.Record{Value: []byte("late")})
		require.NoError(t, err)
		require.Less(t, time.Since(begun), time.Minute, "idle partitions give way long before topics.sleep_after")
	})
}

func TestQueuesBeyondTheMemoryAreRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		skipIfShort(t)
		host.Memory = 64 << 20
		ctx, cancel := context.WithTimeout(t.Context(), 10*soon)
		defer cancel()
		p := newCluster(t, 1)
		c, objects := p.sdk(ctx), p.any().budgets.Objects
		defer c.Close(ctx)
		p.topic("jobs", 100, 1)
		p.publish(1)
		var refusal error
		for i := 0; refusal == nil; i++ {
			require.Less(t, i, 30)
			var w *client.Worker
			if w, refusal = c.Worker(ctx, "jobs", fmt.Sprint("team-", i), client.StartAt(client.Latest())); refusal == nil {
				require.NoError(t, w.Close(ctx))
			}
			require.Less(t, objects.Deducted(), objects.Limit())
		}
		require.ErrorIs(t, refusal, client.ErrLimitExceeded)
		require.ErrorContains(t, refusal, "budget objects")
		w, err := c.Worker(ctx, "jobs", "team-0")
		require.NoError(t, err, "an existing queue is served")
		require.NoError(t, w.Close(ctx))
	})
}

func TestAListHasTheCursorsOfAPartitionThatIsWaking(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		tp := s.create("calls", client.TopicConfig{})
		sub, err := s.c.Subscribe(s.ctx, "calls", "billing", client.StartAt(client.Earliest()))
		require.NoError(t, err)
		s.send("calls", 0)
		_, err = sub.Receive(s.ctx)
		require.NoError(t, err)
		require.NoError(t, sub.Close(s.ctx))
		for i := range 20 {
			require.Eventually(t, s.sleepsAt(tp, 0, 1), time.Minute, time.Second)
			woken := make(chan error)
			go func() { woken <- s.brokers[s.leaderOf(tp)].controller.Wake(tp) }()
			time.Sleep(time.Duration(i) * 100 * time.Microsecond)
			cursors, err := s.c.Admin().Subscriptions(s.ctx, "calls")
			require.NoError(t, <-woken)
			require.NoError(t, err)
			require.Len(t, cursors, 1)
		}
	})
}

// A broker without a replica would otherwise name the last leader for as long as the partition sleeps.
func TestARequestedElectionWakesThePartition(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		tp := s.create("calls", client.TopicConfig{})
		s.send("calls", 0)
		require.Eventually(t, s.sleepsAt(tp, 0, 1), time.Minute, time.Second)
		b := s.any()
		last, epoch := b.controller.Route(tp)
		preferred := last%3 + 1
		require.NoError(t, b.meta.PreferLeader(s.ctx, tp, preferred))
		require.NoError(t, b.meta.ElectPreferred(s.ctx, tp, epoch))
		time.Sleep(producerSettles)
		leader, next := b.controller.Route(tp)
		require.Equal(t, preferred, leader)
		require.Greater(t, next, epoch)
		require.True(t, s.sleepsAt(tp, 0, 1)())
	})
}

func TestASleepingPartitionIsListedAfterItsPreferredLeaderHasChanged(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		tp := s.create("calls", client.TopicConfig{})
		s.send("calls", 0)
		_, err := s.c.Producer(s.ctx, "calls") // The client keeps the topic's leader.
		require.NoError(t, err)
		time.Sleep(producerSettles)
		require.NoError(t, s.any().meta.PreferLeader(s.ctx, tp, s.leaderOf(tp)%3+1))
		time.Sleep(time.Second)
		_, err = s.c.Admin().Subscriptions(s.ctx, "calls")
		require.NoError(t, err)
		_, err = s.c.Admin().Lag(s.ctx, "calls")
		require.NoError(t, err)
		d, err := s.c.Admin().DescribeTopic(s.ctx, "calls")
		require.NoError(t, err)
		require.Equal(t, s.leaderOf(tp), d.Partitions[0].Leader)
		require.True(t, s.sleepsAt(tp, 0, 1)())
		lags, err := s.c.Admin().GroupLag(s.ctx, "calls", []client.GroupOffset{{Group: "billing"}})
		require.NoError(t, err)
		require.Len(t, lags, 1)
	})
}

// Each of the four brokers lacks a replica of one topic, and knows only its last leader.
func TestAShareGroupHasItsOffsetsAfterTheLeadersOfSleepingPartitionsHaveChanged(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		skipIfShort(t)
		p := newClusterWith(t, 4, func(c Config) Config {
			c.Kafka.Listen, c.Moves.KeepLeaders = "127.0.0.1:0", true
			return sleepingSoon(c)
		})
		defer p.closeAll()
		ctx, cancel := context.WithTimeout(t.Context(), 30*soon)
		defer cancel()
		c, b := p.sdk(ctx), p.any()
		defer c.Close(ctx)
		var topics []*client.Topic
		group := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: "billing"}
		for i := range 4 {
			topic, err := c.Admin().CreateTopic(ctx, fmt.Sprint("jobs-", i), client.TopicSpec{Partitions: 1, Replicas: 3})
			require.NoError(t, err)
			w, err := c.Worker(ctx, topic.Name, "billing", client.StartAt(client.Earliest()))
			require.NoError(t, err)
			require.NoError(t, w.Close(ctx))
			topics = append(topics, topic)
			group.Topics = append(group.Topics, kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: topic.Name, Partitions: []int32{0}})
		}
		time.Sleep(time.Minute)
		for _, topic := range topics {
			require.NoError(t, b.meta.PreferLeader(ctx, protocol.TopicPartition{Topic: topic.ID}, topic.Partitions[0].Replicas[1]))
		}

		cl, err := kafkaClient(kgo.SeedBrokers(b.KafkaAddr()))
		require.NoError(t, err)
		defer cl.Close()
		req := kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{group}}
		resp, err := req.RequestWith(ctx, cl)
		require.NoError(t, err)
		require.Len(t, resp.Groups[0].Topics, 4)
		for _, topic := range resp.Groups[0].Topics {
			require.Zero(t, topic.Partitions[0].ErrorCode)
			require.Zero(t, topic.Partitions[0].StartOffset)
		}
	})
}

func TestARestartFindsTheDamageOfASleepingReplica(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		tp := s.create("calls", client.TopicConfig{})
		s.send("calls", 0)
		time.Sleep(producerSettles)
		epoch := func() protocol.Epoch {
			time.Sleep(time.Minute)
			require.True(t, s.sleepsAt(tp, 0, 1)())
			return s.epochOf(tp)
		}
		before, dir := epoch(), s.brokers[1].cfg.DataDir
		s.restart(1)
		require.Equal(t, before, epoch(), "intact files wake nothing")

		s.close(1)
		segments := storefs.Glob(host.FS, dir, "partitions/*/data/log.*/*.log")
		require.Len(t, segments, 1)
		require.NoError(t, storefs.WriteFileAtomic(host.FS, segments[0], nil))
		s.restart(1)
		require.Greater(t, epoch(), before)
		s.close(2)
		s.send("calls", 1)
	})
}

func TestAReturningBrokerDoesNotSpeakForAPartitionThatItHasMissed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newSleepyCluster(t)
		tp := s.create("calls", client.TopicConfig{})
		s.send("calls", 0)
		require.Eventually(t, s.sleepsAt(tp, 0, 1), time.Minute, time.Second)
		leader := s.leaderOf(tp)
		s.close(leader)
		s.send("calls", 1)
		require.Eventually(t, s.sleepsAt(tp, 0, 2), producerSettles, time.Second)
		described := make(chan error)
		go func() {
			var d *client.TopicDescription
			var err error
			for i := 0; i < 1000 && err == nil; i++ {
				time.Sleep(2 * time.Millisecond)
				d, err = s.c.Admin().DescribeTopic(s.ctx, "calls")
				if err == nil && d.Partitions[0].Next != 2 {
					err = fmt.Errorf("the partition is described as %+v", d.Partitions[0])
				}
			}
			described <- err
		}()
		s.restart(leader)
		require.NoError(t, <-described)
	})
}
