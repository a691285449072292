package kafka

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// sessionClient is the client's side of a fetch session.
type sessionClient struct {
	*rawConn
	w         *world
	id, epoch int32
}

func (w *world) openSession(offsets ...int64) *sessionClient {
	s := &sessionClient{rawConn: w.dial(), w: w}
	req := s.next(offsets...)
	req.MaxWaitMillis = 0
	resp := s.fetch(req)
	require.Len(w.t, fetchedBy(resp), len(offsets))
	s.id = resp.SessionID
	return s
}

// next returns the next request, which changes the offsets of the first partitions.
func (s *sessionClient) next(offsets ...int64) *kmsg.FetchRequest {
	req := s.w.fetchRequest(offsets...)
	if len(offsets) == 0 {
		req.Topics = nil
	}
	req.SessionID, req.SessionEpoch = s.id, s.epoch
	s.epoch++
	return req
}

func (s *sessionClient) fetch(req *kmsg.FetchRequest) *kmsg.FetchResponse {
	return roundTrip[*kmsg.FetchResponse](s.rawConn, req)
}

// hostPartitions gives topic "t" n partitions, which are all led here.
func (w *world) hostPartitions(n int) {
	var all []wire.PartitionInfo
	for i := range protocol.Partition(n) {
		w.Host(protocol.TopicPartition{Topic: 1, Partition: i}, backendtest.NewPartition(w.t))
		all = append(all, wire.PartitionInfo{Partition: i, Replicas: []protocol.BrokerID{1}})
	}
	w.Meta.Edit(func(topics []wire.TopicInfo) []wire.TopicInfo { topics[0].Partitions = all; return topics })
}

func TestAFetchSessionCarriesOnlyChanges(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const n = 2*partitionsPerWatcher + 1
		w := newWorld(t, nil)
		w.hostPartitions(n)
		s, begun := w.openSession(make([]int64, n)...), time.Now()
		require.Empty(t, s.fetch(s.next()).Topics)
		require.Equal(t, 5*time.Second, time.Since(begun))

		var forgotten []int32
		for _, partition := range []int32{3, n - 1, 70, n - 2} { // the last takes the place of a forgotten one
			req := s.next()
			req.ForgottenTopics = []kmsg.FetchRequestForgottenTopic{{TopicID: w.server.topicUUID(1), Partitions: forgotten}}
			s.send(req)
			synctest.Wait()
			w.replica(protocol.Partition(partition)).Fill(1, 1, 10)
			resp := s.receive(req)
			require.Equal(t, []int{1}, countFetched(t, resp))
			require.Equal(t, partition, fetchedBy(resp)[0].Partition)
			require.Equal(t, []int{1}, countFetched(t, s.fetch(s.next())), "the offset has not moved")
			forgotten = []int32{partition}
		}
		require.Equal(t, 5*time.Second, time.Since(begun))
	})
}

func TestAFetchSessionNoticesChangesToParkedPartitions(t *testing.T) {
	for want, change := range map[error]func(*world){
		kerr.NotLeaderForPartition:    func(w *world) { w.replica(0).Lose() },
		kerr.UnknownTopicID:           func(w *world) { w.Meta.Edit(func([]wire.TopicInfo) []wire.TopicInfo { return nil }) },
		kerr.TopicAuthorizationFailed: func(w *world) { w.changeAnonymous(wire.Quota{}, wire.Rule{Role: protocol.RoleObserve}) },
	} {
		simulate(t, func(t *testing.T) {
			w := newWorld(t, nil)
			w.changeAnonymous(wire.Quota{}, wire.Rule{Role: protocol.RoleAdminister})
			s := w.openSession(0)
			require.Empty(t, s.fetch(s.next()).Topics)
			change(w)
			synctest.Wait()
			for range 2 {
				requireKafkaError(t, want, fetchedBy(s.fetch(s.next()))[0].ErrorCode)
			}
		})
	}
}

func TestAFetchSessionStarvesNoPartition(t *testing.T) {
	w := newWorld(t, nil)
	for i := range protocol.Partition(3) {
		w.replica(i).Fill(1, 1, 100)
	}
	s := w.openSession(0, 0, 0)
	for i := range int32(6) {
		req := s.next()
		req.MaxBytes = 1
		got := fetchedBy(s.fetch(req))
		require.Len(t, got, 1)
		require.Equal(t, i%3, got[0].Partition)
	}
}

func TestFetchSessionRefusalsAndBudget(t *testing.T) {
	simulate(t, func(t *testing.T) {
		memory := budget.NewPool("", "", 8*sessionBytes)
		w := newWorld(t, func(c *config) { c.Kafka.FetchSessions = memory })
		s := w.openSession(0, 0)
		require.Equal(t, sessionBytes+2*elementBytes, memory.Usage().Used)
		req := s.next(make([]int64, 100)...)
		requireKafkaError(t, kerr.FetchSessionIDNotFound, roundTrip[*kmsg.FetchResponse](w.dial(), req).ErrorCode, "another connection")
		req.SessionEpoch = 2
		requireKafkaError(t, kerr.InvalidFetchSessionEpoch, s.fetch(req).ErrorCode)
		req.SessionEpoch, req.Version = 1, 12
		requireKafkaError(t, kerr.FetchSessionTopicIDError, s.fetch(req).ErrorCode)
		req.Version = 18
		requireKafkaError(t, kerr.FetchSessionIDNotFound, s.fetch(req).ErrorCode, "it has outgrown the budget")
		require.Zero(t, memory.Usage().Used)

		var all []*sessionClient
		for range 8 {
			all = append(all, w.openSession(0))
		}
		require.NotZero(t, all[0].id)
		require.Zero(t, all[7].id, "it is served without a session")
		require.Positive(t, memory.Available(budget.Holder{Account: "other"}))
		for _, s := range all {
			s.Close()
		}
		synctest.Wait()
		require.Zero(t, memory.Usage().Used)
	})
}

// BenchmarkIdleFetch measures a fetch of 1000 partitions that waits and finds nothing. The client does not decode the
// responses, and encodes only the small requests of the session, so nearly all the processor time is the broker's.
func BenchmarkIdleFetch(b *testing.B) {
	processorTime := func() int64 {
		var u syscall.Rusage
		require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		return u.Utime.Nano() + u.Stime.Nano()
	}
	for _, mode := range []string{"sessionless", "session"} {
		b.Run(mode, func(b *testing.B) {
			const waitMillis = 5
			w, offsets := newWorld(b, nil), make([]int64, 1000)
			w.hostPartitions(len(offsets))
			s, req := w.openSession(offsets...), w.fetchRequest(offsets...)
			req.MaxWaitMillis = waitMillis
			encoded, bytes, before := encodeRequest(req, 1), 0, processorTime()
			for b.Loop() {
				if mode == "session" {
					req = s.next()
					req.MaxWaitMillis = waitMillis
					encoded = encodeRequest(req, 1)
				}
				_, err := s.Write(encoded)
				require.NoError(b, err)
				bytes += len(encoded) + 4 + len(s.readFrame())
			}
			b.ReportMetric(float64(processorTime()-before)/float64(b.N), "cpu-ns/op")
			b.ReportMetric(float64(bytes)/float64(b.N), "wire-B/op")
		})
	}
}
