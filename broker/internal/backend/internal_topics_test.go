package backend_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// replicaRequests records the replication factors that a backend asks for.
type replicaRequests struct {
	*backendtest.Meta
	asked []uint32
}

func (m *replicaRequests) AlterTopic(_ context.Context, r wire.AlterTopic) (wire.TopicInfo, error) {
	m.asked = append(m.asked, *r.Replicas)
	return wire.TopicInfo{}, nil
}

// TestReplayedMetadataLowersNoReplicationFactor starts a broker whose metadata is from when the cluster had two brokers.
func TestReplayedMetadataLowersNoReplicationFactor(t *testing.T) {
	for current, want := range map[uint32][]uint32{1: {2}, 3: nil} {
		synctest.Test(t, func(t *testing.T) {
			c := backendtest.NewCluster(t)
			topic := wire.TopicInfo{ID: 2, Name: protocol.GroupsTopic, Replicas: 1, Config: wire.TopicConfig{Compacted: true}}
			c.Meta.Add(topic)
			topic.Replicas = current
			c.Meta.OnSync = func() { c.Meta.Edit(func([]wire.TopicInfo) []wire.TopicInfo { return []wire.TopicInfo{topic} }) }
			cfg, requests := c.Config(), &replicaRequests{Meta: c.Meta}
			cfg.Meta = requests
			backendtest.Start(t, cfg)
			synctest.Wait()
			require.Equal(t, want, requests.asked)
		})
	}
}
