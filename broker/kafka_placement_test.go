package broker

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func zonedKafka(cfg Config) Config {
	cfg.Kafka.Listen, cfg.Zone, cfg.Moves.KeepLeaders = "127.0.0.1:0", fmt.Sprint("zone", cfg.Broker), true
	return cfg
}

func (p *testCluster) recordsLeader() protocol.BrokerID {
	_, placed := p.partition("records")
	for id, b := range p.brokers {
		if _, ok := b.controller.Leads(placed.Shard); ok {
			return id
		}
	}
	return 0
}

func electPreferred(t *testing.T, admin *kadm.Client) error {
	results, err := admin.ElectLeaders(t.Context(), kadm.ElectPreferredReplica, kadm.TopicsSet{"records": {0: {}}})
	require.NoError(t, err)
	return results["records"][0].Err
}

// lastSource is the broker from which a client has last got records.
type lastSource struct{ atomic.Int32 }

func (s *lastSource) OnFetchBatchRead(b kgo.BrokerMetadata, _ string, _ int32, _ kgo.FetchBatchMetrics) {
	s.Store(b.NodeID)
}

func TestAKafkaConsumerOutlivesItsNearestReplica(t *testing.T) {
	simulateKafka(t, func(t *testing.T) {
		p := newClusterWith(t, 3, zonedKafka)
		p.placeTopic("records", wire.TopicConfig{}, 1, 2, 3)
		time.Sleep(20 * time.Second) // the partition becomes quiescent
		leader := p.recordsLeader()
		near := leader%3 + 1
		var source lastSource
		producer := recordsClient(t, p.brokers[leader])
		consumer := recordsClient(t, p.brokers[leader], kgo.ConsumeTopics("records"), kgo.Rack(fmt.Sprint("zone", near)),
			kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()), kgo.WithHooks(&source))
		expectFrom := func(id protocol.BrokerID) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			sent, err := producer.ProduceSync(ctx, kgo.StringRecord("v")).First()
			require.NoError(t, err)
			got := consumer.PollFetches(ctx)
			require.NoError(t, got.Err())
			require.Equal(t, []any{1, sent.Offset, int32(id)}, []any{got.NumRecords(), got.Records()[0].Offset, source.Load()})
		}
		time.Sleep(time.Second)
		expectFrom(near)
		expectFrom(near)
		p.close(near)
		expectFrom(leader)
	})
}

func TestKafkaReassignsPartitionsAndElectsLeaders(t *testing.T) {
	skipIfShort(t)
	simulateKafka(t, func(t *testing.T) {
		p := newClusterWith(t, 3, zonedKafka)
		p.placeTopic("records", wire.TopicConfig{}, 1)
		cl := recordsClient(t, p.brokers[1], kgo.ConsumeTopics("records"))
		ctx, admin := t.Context(), kadm.NewClient(cl)
		require.NoError(t, cl.ProduceSync(ctx, kgo.StringRecord("v")).FirstErr())
		assign := func(brokers ...int32) error {
			results, err := admin.AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{"records": {0: brokers}})
			require.NoError(t, err)
			return results["records"][0].Err
		}
		awaitOn := func(brokers ...protocol.BrokerID) {
			p.await(fmt.Sprint("replicas on ", brokers), func() bool {
				topic, _ := p.brokers[1].meta.Image().TopicNamed("records")
				placed := topic.Partitions[0]
				return placed.Reassignment == nil && slices.Equal(placed.Brokers(), brokers) && topic.Replicas == len(brokers)
			})
		}
		for _, invalid := range [][]int32{{}, {1, 1}, {9}, {-1}, make([]int32, 300)} {
			require.ErrorIs(t, assign(invalid...), kerr.InvalidReplicaAssignment, "%v", invalid)
		}
		require.ErrorIs(t, assign(), kerr.NoReassignmentInProgress)

		require.NoError(t, assign(3, 1, 2))
		awaitOn(3, 1, 2)
		require.NoError(t, electPreferred(t, admin))
		require.EqualValues(t, 3, p.recordsLeader())
		require.ErrorIs(t, electPreferred(t, admin), kerr.ElectionNotNeeded)

		p.close(3)
		time.Sleep(5 * time.Second)
		require.ErrorIs(t, electPreferred(t, admin), kerr.PreferredLeaderNotAvailable)
		require.NoError(t, assign(2))
		awaitOn(2)

		require.NoError(t, assign(3, 1))
		p.await("the first move", func() bool { _, placed := p.partition("records"); return placed.Replicas[0].Broker == 1 })
		listed, err := admin.ListPartitionReassignments(ctx, kadm.TopicsSet{"records": {0: {}}})
		require.NoError(t, err)
		require.Equal(t, [][]int32{{3, 1}, {3}}, [][]int32{listed["records"][0].Replicas, listed["records"][0].AddingReplicas})
		require.NoError(t, assign())
		awaitOn(2)
		sent, err := cl.ProduceSync(ctx, kgo.StringRecord("v")).First()
		require.NoError(t, err)
		require.EqualValues(t, 1, sent.Offset)
	})
}
