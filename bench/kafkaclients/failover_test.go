package kafkaclients

import (
	"context"
	"fmt"
	"maps"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/xslices"
)

// TestFailover kills each broker in turn while every library consumes in a group of its own, so each loses its
// coordinator and its leaders. All must continue, miss nothing, and commit. A library that rejoins its group may repeat
// records. The test does not run in parallel with others.
func TestFailover(t *testing.T) {
	s := newSession(t)
	if target.nodes == nil {
		t.Skip("cannot kill the brokers of KAFKA_BOOTSTRAP")
	}
	topic := s.createTopic("records", partitions, nil)
	members := map[string]*process{}
	for _, library := range libraries {
		group := s.name + "-" + library.name
		members[group] = s.start("", library.program, "consume", target.bootstrap, topic, group)
	}
	deliver := func() (want []string) {
		s.addRecords(topic)
		want = xslices.Map(s.readAll(topic), printed)
		for _, member := range members {
			member.AwaitLines(want)
		}
		return want
	}

	deliver()
	for id := 1; id <= brokers; id++ {
		require.NoError(t, target.nodes.Kill(s.ctx(), id))
		deliver()
		require.NoError(t, target.nodes.Start(s.ctx(), id))
		s.awaitReplicas(topic)
	}
	want := deliver()
	for group, member := range members {
		s.eventually(func(context.Context) error {
			if got, ends := s.committed(group), s.ends(topic); !maps.Equal(got, ends) {
				return fmt.Errorf("%s has committed %v of %v", group, got, ends)
			}
			return nil
		})
		// TestClients checks that the members stop. kafkajs has hung when it was stopped just after rejoining.
		member.RequireRunning()
		t.Logf("%s repeated %d of %d records", group, len(member.Lines())-len(want), len(want))
	}
}
