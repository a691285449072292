package meta

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestATenantCannotTakeTheLastReplicas(t *testing.T) {
	s := governedState()
	for _, tenant := range []string{"x", "y"} {
		id := wire.Identity{Name: tenant + ".admin", Rules: []wire.Rule{{Role: protocol.RoleManage, Topics: tenant + ".*"}}}
		s.image.Access.Records = append(s.image.Access.Records, &access.Record{Identity: id})
	}
	create := func(name string, partitions int) error {
		c := &command{create: &wire.CreateTopic{Name: name, Partitions: uint32(partitions), Replicas: uint32(len(s.image.brokers))}}
		err := (&Machine{state: s, image: s.image}).checkCapacity(c, name, partitions, Capacity{ReplicaLimit{Replicas: 200}, ReplicaLimit{Replicas: 200}})
		if err == nil {
			s.apply(c)
		}
		return err
	}
	require.NoError(t, create("x.a", 170))
	require.NoError(t, create("operator", 15))
	require.ErrorContains(t, create("x.b", 1), "reserved")
	require.NoError(t, create("y.a", 2))
}

func TestTheListOfAllTopicsFitsInAFrame(t *testing.T) {
	s := brokers(t, 3)
	s.image.Level = LevelRelease05
	many := ReplicaLimit{Replicas: MaxTotalPartitions}
	create := func(i int) (*command, error) {
		name := fmt.Sprintf("%0*d", protocol.MaxNameBytes, i)
		c := &command{create: &wire.CreateTopic{Name: name, Partitions: 1, Replicas: 3}}
		return c, (&Machine{state: s, image: s.image}).checkCapacity(c, name, 1, Capacity{many, many})
	}
	c, err := create(0)
	for i := 1; err == nil; i++ {
		require.Zero(t, s.apply(c).code)
		c, err = create(i)
	}
	require.ErrorContains(t, err, "the list of all topics")
	var all wire.Metadata
	for topic := range s.image.catalog.Topics() {
		listed := *topic
		listed.Partitions = []wire.PartitionInfo{{Replicas: topic.Partitions[0].Replicas, Leader: 1, Epoch: 1 << 30}}
		all.Topics = append(all.Topics, listed)
	}
	require.Less(t, len(all.Append(nil)), protocol.MaxMetadataBytes)
}
