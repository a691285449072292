package meta

import (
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
		err := (&Machine{state: s, image: s.image}).checkCapacity(c, name, partitions, ReplicaLimit{Replicas: 200})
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
