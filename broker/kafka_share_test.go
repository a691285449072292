package broker

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/kafkasettings"
	"github.com/trunkline/trunkline/protocol"
)

// shareTest is a cluster with the topics "jobs" and "dead", and the share group "g", which begins at the oldest record.
type shareTest struct {
	*testCluster
	native *client.Client
	seeds  []string
	admin  *kgo.Client
	id     [16]byte
}

func withShareGroup(t *testing.T, brokers int, f func(*testing.T, *shareTest)) {
	if !franzSupportsSynctest {
		t.Skip("it waits for locks to expire, and so needs the build tag synctests")
	}
	simulateKafka(t, func(t *testing.T) {
		s := &shareTest{testCluster: newClusterWith(t, brokers, func(c Config) Config {
			c.Kafka.Listen = "127.0.0.1:0"
			return c
		})}
		defer s.closeAll()
		s.topic("jobs", 2, uint32(brokers))
		s.topic("dead", 1, uint32(brokers))
		s.native = s.connectWithToken(t.Context(), "")
		defer s.native.Close(t.Context())
		for _, b := range s.brokers {
			s.seeds = append(s.seeds, b.KafkaAddr())
		}
		s.admin = s.kafka()
		defer s.admin.Close()
		topics, err := kadm.NewClient(s.admin).ListTopics(t.Context(), "jobs")
		require.NoError(t, err)
		s.id = topics["jobs"].ID
		require.NoError(t, s.set(kafkasettings.ShareOffsetReset, "by_duration:PT1H"))
		f(t, s)
	})
}

func (s *shareTest) kafka(opts ...kgo.Opt) *kgo.Client {
	cl, err := kafkaClient(append(opts, kgo.SeedBrokers(s.seeds...), kgo.MetadataMinAge(50*time.Millisecond))...)
	require.NoError(s.t, err)
	return cl
}

func (s *shareTest) set(key, value string) error {
	return configureShareGroup(s.t, s.admin, key, value)
}

func configureShareGroup(t testing.TB, cl *kgo.Client, key, value string) error {
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: key, Value: &value}},
	}}}
	resp, err := req.RequestWith(t.Context(), cl)
	require.NoError(t, err)
	return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}

func (s *shareTest) send(partition int, records ...client.Record) {
	for _, r := range records {
		r.Partition = client.OnPartition(partition)
		_, err := s.native.Publish(s.t.Context(), "jobs", r)
		require.NoError(s.t, err)
	}
}

// shareMember has a session for partition 0 of a single broker.
type shareMember struct {
	*shareTest
	*kgo.Client
	name  string
	epoch int32
}

func (s *shareTest) member(name string) *shareMember {
	return &shareMember{shareTest: s, Client: s.kafka(), name: name}
}

func (m *shareMember) ask(req kmsg.ShareFetchRequest, acks ...kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch) kmsg.ShareFetchResponseTopicPartition {
	req.GroupID, req.MemberID, req.ShareSessionEpoch = new("g"), &m.name, m.epoch
	req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: m.id, Partitions: []kmsg.ShareFetchRequestTopicPartition{{AcknowledgementBatches: acks}}}}
	m.epoch++
	resp, err := req.RequestWith(m.t.Context(), m.SeedBrokers()[0])
	require.NoError(m.t, err)
	require.Zero(m.t, resp.ErrorCode)
	require.Len(m.t, resp.Topics[0].Partitions, 1)
	require.Zero(m.t, resp.Topics[0].Partitions[0].ErrorCode)
	return resp.Topics[0].Partitions[0]
}

// fetch returns OFFSET/DELIVERIES of each record.
func (m *shareMember) fetch(records int32) string {
	var got []string
	for _, a := range m.ask(kmsg.ShareFetchRequest{MaxRecords: records, MaxBytes: 1 << 20, MaxWaitMillis: 3000}).AcquiredRecords {
		for o := a.FirstOffset; o <= a.LastOffset; o++ {
			got = append(got, fmt.Sprint(o, "/", a.DeliveryCount))
		}
	}
	return strings.Join(got, " ")
}

func (m *shareMember) ack(offset int64, status kgo.AckStatus) error {
	b := kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{FirstOffset: offset, LastOffset: offset, AcknowledgeTypes: []int8{int8(status)}}
	return kerr.ErrorForCode(m.ask(kmsg.ShareFetchRequest{IsRenewAck: status == kgo.AckRenew}, b).AcknowledgeErrorCode)
}

func TestShareLocksAreLeases(t *testing.T) {
	withShareGroup(t, 1, func(t *testing.T, s *shareTest) {
		require.ErrorIs(t, s.set(kafkasettings.ShareLockDuration, "8"), kerr.InvalidConfig)
		require.ErrorIs(t, s.set("share.isolation.level", "read_uncommitted"), kerr.InvalidConfig)
		require.NoError(t, s.set(kafkasettings.ShareLockDuration, "8000"))
		a, b := s.member("a"), s.member("b")
		defer b.Close()
		require.Empty(t, b.fetch(10), "and its unused credit must not keep the next record")
		s.send(0, client.Record{})
		require.Equal(t, "0/1", a.fetch(10))
		require.ErrorIs(t, b.ack(0, kgo.AckAccept), kerr.InvalidRecordState)
		for range 8 {
			require.Empty(t, b.fetch(10))
			require.NoError(t, a.ack(0, kgo.AckRenew))
		}
		time.Sleep(8 * time.Second)
		require.Equal(t, "0/2", b.fetch(10))
		require.ErrorIs(t, a.ack(0, kgo.AckAccept), kerr.InvalidRecordState)
		require.NoError(t, b.ack(0, kgo.AckRelease))
		require.Equal(t, "0/3", a.fetch(10))
		a.Close()
		require.Equal(t, "0/4", b.fetch(10), "a lost connection releases its records")
		require.NoError(t, b.ack(0, kgo.AckRelease))
		require.Equal(t, "0/5", b.fetch(10))
		require.NoError(t, b.ack(0, kgo.AckRelease))
		require.Empty(t, b.fetch(10), "Kafka's default is five deliveries")
	})
}

func TestALastRetryHasAShareFetchToItself(t *testing.T) {
	withShareGroup(t, 1, func(t *testing.T, s *shareTest) {
		s.send(0, make([]client.Record, 3)...)
		for attempt := 1; attempt < 5; attempt++ {
			crashing := s.member(fmt.Sprint("m", attempt))
			got := crashing.fetch(10)
			crashing.Close()
			require.Equal(t, fmt.Sprintf("0/%d 1/%[1]d 2/%[1]d", attempt), got)
			time.Sleep(2 * time.Second)
		}
		s.send(0, make([]client.Record, 7)...)
		m := s.member("m")
		defer m.Close()
		for _, want := range []string{"0/5", "1/5", "2/5", "3/1", "4/1 5/1", "6/1 7/1 8/1 9/1"} {
			require.Equal(t, want, m.fetch(10))
		}
	})
}

func TestOneLastRetryDoesNotLimitLaterShareFetches(t *testing.T) {
	withShareGroup(t, 1, func(t *testing.T, s *shareTest) {
		require.NoError(t, s.set("share.delivery.count.limit", "2"))
		s.send(0, make([]client.Record, 4)...)
		m := s.member("m")
		defer m.Close()
		require.Equal(t, "0/1", m.fetch(1))
		require.NoError(t, m.ack(0, kgo.AckRelease))
		require.Equal(t, "0/2", m.fetch(10))
		require.NoError(t, m.ack(0, kgo.AckRelease))
		require.Equal(t, "1/1 2/1 3/1", m.fetch(10))
	})
}

func TestASingleAttemptDoesNotLimitAShareFetch(t *testing.T) {
	withShareGroup(t, 1, func(t *testing.T, s *shareTest) {
		require.NoError(t, s.set("share.delivery.count.limit", "1"))
		s.send(0, make([]client.Record, 3)...)
		m := s.member("m")
		defer m.Close()
		require.Equal(t, "0/1 1/1 2/1", m.fetch(10))
	})
}

func TestShareConsumersGetPrioritiesAndSchedules(t *testing.T) {
	withShareGroup(t, 1, func(t *testing.T, s *shareTest) {
		m := s.member("m")
		defer m.Close()
		s.send(1, client.Record{Priority: client.AtPriority(0)}) // it is outside the session, and must not hold up the rest
		s.send(0, client.Record{DeliverAfter: 5 * time.Second}, client.Record{}, client.Record{Priority: client.AtPriority(1)})
		for _, want := range []string{"2/1", "1/1", "", "0/1"} {
			require.Equal(t, want, m.fetch(1))
		}
		jobs, err := s.native.LeaseJobs(t.Context(), "jobs", "g", client.LeaseOptions{Wait: 5 * time.Second})
		require.NoError(t, err)
		require.Len(t, jobs, 1)
		require.EqualValues(t, 1, jobs[0].Partition)
		require.Equal(t, 1, jobs[0].Attempt)
	})
}

func TestAShareConsumerKeepsThePolicyOfAQueue(t *testing.T) {
	withShareGroup(t, 1, func(t *testing.T, s *shareTest) {
		w, err := s.native.Worker(t.Context(), "jobs", "g")
		require.NoError(t, err)
		require.NoError(t, w.Close(t.Context()))
		m := s.member("m")
		defer m.Close()
		s.send(0, client.Record{})
		for attempt := 1; attempt <= 7; attempt++ {
			require.Equal(t, fmt.Sprint("0/", attempt), m.fetch(1))
			require.NoError(t, m.ack(0, kgo.AckRelease))
		}
		require.NoError(t, s.set(kafkasettings.ShareDeliveryLimit, "8"))
		require.Equal(t, "0/8", m.fetch(1))
		require.NoError(t, m.ack(0, kgo.AckRelease))
		require.Empty(t, m.fetch(1))
	})
}

func TestAPolicyAppliesWhenItsChangeReturns(t *testing.T) {
	withShareGroup(t, 3, func(t *testing.T, s *shareTest) {
		w, err := s.native.Worker(t.Context(), "jobs", "g")
		require.NoError(t, err)
		defer w.Close(t.Context())
		for i := range 4 {
			s.send(i%2, client.Record{})
			job, err := w.Receive(t.Context())
			require.NoError(t, err)
			require.NoError(t, s.set(kafkasettings.ShareDeadLetters, client.DropDeadLetters))
			require.NoError(t, s.set(kafkasettings.ShareDeadLetters, ""))
			require.NoError(t, s.set(kafkasettings.ShareDeadLetters, "dead"))
			require.NoError(t, w.Reject("invalid", job))
			time.Sleep(time.Second)
			ends, err := kadm.NewClient(s.admin).ListEndOffsets(t.Context(), "dead")
			require.NoError(t, err)
			require.EqualValues(t, i+1, ends["dead"][0].Offset)
		}
	})
}

func TestAShareGroupSurvivesItsCoordinatorAndGrows(t *testing.T) {
	withShareGroup(t, 3, func(t *testing.T, s *shareTest) {
		ctx, cancel := context.WithTimeout(t.Context(), 4*soon)
		defer cancel()
		cl, admin := s.kafka(kgo.ShareGroup("g"), kgo.ConsumeTopics("jobs"), kgo.FetchMaxWait(500*time.Millisecond)), kadm.NewClient(s.admin)
		defer cl.Close()
		deliver := func(partitions int, value string) {
			for p := range partitions {
				s.send(p, client.Record{Value: []byte(value)})
			}
			for seen := map[int32]bool{}; len(seen) < partitions; {
				fetched := cl.PollFetches(ctx)
				require.NoError(t, fetched.Err())
				for r := range fetched.RecordsAll() {
					require.Equal(t, value, string(r.Value))
					seen[r.Partition] = true
					r.Ack(kgo.AckAccept)
				}
				require.NoError(t, cl.FlushAcks(ctx))
			}
		}
		deliver(2, "first")
		_, err := admin.DeleteGroup(ctx, "g")
		require.ErrorIs(t, err, kerr.NonEmptyGroup)
		_, err = admin.CreatePartitions(ctx, 1, "jobs")
		require.NoError(t, err)
		time.Sleep(time.Second) // the native client learns of the partition
		deliver(3, "grown")
		s.close(protocol.BrokerID(admin.FindGroupCoordinators(ctx, "g")["g"].NodeID))
		deliver(3, "failed over")
	})
}

func TestAShareConsumerLeavesAnExclusiveSubscriptionAlone(t *testing.T) {
	withShareGroup(t, 1, func(t *testing.T, s *shareTest) {
		sub, err := s.native.Subscribe(t.Context(), "jobs", "g", client.StartAt(client.Latest()))
		require.NoError(t, err)
		require.NoError(t, sub.Close(t.Context()))
		s.send(0, client.Record{})

		m := s.member("m")
		defer m.Close()
		req := kmsg.ShareFetchRequest{GroupID: new("g"), MemberID: &m.name, MaxRecords: 1, MaxBytes: 1 << 20, MaxWaitMillis: 500}
		req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: s.id, Partitions: []kmsg.ShareFetchRequestTopicPartition{{}}}}
		resp, err := req.RequestWith(t.Context(), m.SeedBrokers()[0])
		require.NoError(t, err)
		require.ErrorIs(t, kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode), kerr.InvalidRequest)

		sub, err = s.native.Subscribe(t.Context(), "jobs", "g")
		require.NoError(t, err)
		defer sub.Close(t.Context())
		_, err = sub.Receive(t.Context())
		require.NoError(t, err)
	})
}
