package kafkaclients

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trunkline/trunkline/internal/xslices"
)

// TestConsumerProtocol takes a group of each library from the classic protocol to KIP-848, through the death of its
// coordinator, and back. The members must receive every record once. The test does not run in parallel with others.
func TestConsumerProtocol(t *testing.T) {
	for _, library := range libraries {
		if slices.Contains([]string{"java", "confluent-kafka", "franz-go"}, library.name) {
			t.Run(library.name, func(t *testing.T) { newSession(t).checkConsumerProtocol(library.program) })
		}
	}
}

func (s *session) checkConsumerProtocol(program []string) {
	if target.nodes == nil {
		s.Skip("cannot kill the brokers of KAFKA_BOOTSTRAP")
	}
	topic, group := s.createTopic("records", partitions, nil), s.name
	var all []*process
	join := func(protocol string) *process {
		all = append(all, s.start("", append([]string{"env", "GROUP_PROTOCOL=" + protocol}, program...), "consume", target.bootstrap, topic, group))
		return all[len(all)-1]
	}
	deliver := func() {
		s.Helper()
		s.addRecords(topic)
		s.eventually(func(context.Context) error {
			if got, ends := s.committed(group), s.ends(topic); !maps.Equal(got, ends) {
				return fmt.Errorf("the group has committed %v of %v", got, ends)
			}
			return nil
		})
		require.ElementsMatch(s, xslices.Map(s.readAll(topic), printed), output(all))
	}
	classic := join("classic")
	s.awaitMembers(group, all)
	first := join("consumer")
	s.awaitConsumers(group, classic, first)
	deliver()
	require.NoError(s, classic.Stop())
	second := join("consumer")
	before := s.awaitConsumers(group, first, second)

	coordinator := s.admin.FindGroupCoordinators(s.ctx(), group)[group]
	require.NoError(s, coordinator.Err)
	require.NoError(s, target.nodes.Kill(s.ctx(), int(coordinator.NodeID)))
	s.awaitConsumers(group, first, second)
	deliver()
	require.Equal(s, before, s.awaitConsumers(group, first, second), "members or their epochs have changed")
	require.NoError(s, target.nodes.Start(s.ctx(), int(coordinator.NodeID)))
	s.awaitReplicas(topic)
	described := s.run("", java("java", tools["consumer-groups"]),
		"--bootstrap-server", target.bootstrap, "--describe", "--group", group)
	for id := range before {
		require.Contains(s, strings.Join(described, "\n"), id)
	}

	require.NoError(s, first.Stop())
	classic = join("classic")
	s.awaitConsumers(group, second, classic)
	require.NoError(s, second.Stop())
	s.awaitMembers(group, []*process{classic})
	deliver()
}

// awaitConsumers is awaitMembers for a group of KIP-848. It returns the epoch of each member.
func (s *session) awaitConsumers(group string, members ...*process) (epochs map[string]int32) {
	s.Helper()
	s.eventually(func(ctx context.Context) error {
		for _, m := range members {
			m.RequireRunning()
		}
		groups, err := s.admin.DescribeConsumerGroups(ctx, group)
		if err := errors.Join(err, groups.Error()); err != nil {
			s.admin = kadm.NewClient(s.connect()) // franz-go would keep asking a coordinator that refuses connections
			return err
		}
		epochs = map[string]int32{}
		for _, m := range groups[group].Members {
			if assigned := m.Assignment.Sorted(); len(assigned) == 1 && len(assigned[0].Partitions) == partitions/len(members) {
				epochs[m.MemberID] = m.MemberEpoch
			}
		}
		if groups[group].State != "Stable" || len(epochs) != len(members) {
			return fmt.Errorf("the group is %+v", groups[group])
		}
		return nil
	})
	return epochs
}
