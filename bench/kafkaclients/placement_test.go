package kafkaclients

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
)

// TestPlacementTools is not parallel, because it kills a broker to keep a reassignment from finishing.
func TestPlacementTools(t *testing.T) {
	s := newSession(t)
	if target.nodes == nil {
		t.Skip("needs a cluster of its own")
	}
	topic, file := s.createTopic("moved", 2, nil), filepath.Join(t.TempDir(), "plan.json")
	s.produce(s.client, record(topic, 0, nil, nil))
	reassign := "reassign-partitions --reassignment-json-file " + file
	execute := func(replicas string) {
		plan := fmt.Appendf(nil, `{"version":1,"partitions":[{"topic":%q,"partition":0,"replicas":[%s]}]}`, topic, replicas)
		require.NoError(t, os.WriteFile(file, plan, 0o600))
		s.expect(reassign+" --execute --additional", "Successfully started partition reassignment")
	}
	finished := func(ctx context.Context) error {
		listed, err := s.admin.ListPartitionReassignments(ctx, kadm.TopicsSet{topic: {0: {}}})
		if len(listed[topic]) > 0 {
			return fmt.Errorf("still moving: %v", listed)
		}
		return err
	}
	execute("2,1")
	s.eventually(finished)
	s.expect(reassign+" --verify", "NAME-moved-0 is completed", "Clearing topic-level throttles")
	s.expect("leader-election --election-type preferred --topic NAME-moved --partition 0", "Successfully completed|already elected")

	require.NoError(t, target.nodes.Kill(s.ctx(), 3))
	defer func() {
		require.NoError(t, target.nodes.Start(s.ctx(), 3))
		s.createTopic("rejoined", 1, nil)
	}()
	s.eventually(func(ctx context.Context) error { // the tool itself refuses a broker that is down
		answers, err := s.admin.AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{topic: {0: {2, 3}}})
		require.NoError(t, answers[topic][0].Err)
		return err
	})
	s.expect("reassign-partitions --list", "NAME-moved-0: replicas: 2,3,1. adding: 3. removing: 1.")
	s.expect(reassign+" --cancel", "Successfully cancelled")
	s.eventually(finished)
	s.expect("topics --describe --topic NAME-moved --partition-size-limit-per-response 1", "Partition: 0 Leader: 2 Replicas: 2,1 ", "Partition: 1 ")
}

// TestNearestReplica has Java's client and librdkafka read from a follower, and continue when that is killed. An old
// kcat must continue too, which it does by staying with the leader.
func TestNearestReplica(t *testing.T) {
	s := newSession(t)
	if target.nativeContext == "" {
		t.Skip("needs a cluster of Trunkline with a zone for each broker")
	}
	topic := s.createTopic("near", 1, nil)
	near := s.awaitReplicas(topic)%brokers + 1
	rack := fmt.Sprint("client.rack=zone", near)
	s.produce(s.client, record(topic, 0, nil, []byte("before")))
	kcat := []string{"kcat", "-b", target.bootstrap, "-C", "-t", topic, "-u", "-E", "-X", rack}
	confluent := s.start("", python("python/nearest.py"), target.bootstrap, topic, fmt.Sprint("zone", near))
	confluent.AwaitLines([]string{"before", fmt.Sprint("broker ", near)})

	consumers := []*process{s.start("", kcat), s.start("", java("java", tools["console-consumer"]),
		"--bootstrap-server", target.bootstrap, "--topic", topic, "--partition", "0", "--offset", "earliest", "--command-property", rack)}
	for _, consumer := range consumers {
		consumer.AwaitLines([]string{"before"})
	}
	require.NoError(t, target.nodes.Kill(s.ctx(), near))
	s.produce(s.client, record(topic, 0, nil, []byte("after")))
	confluent.AwaitLines([]string{"after"})
	for _, consumer := range consumers {
		consumer.AwaitLines([]string{"before", "after"})
		require.Len(t, consumer.Lines(), 2)
	}
	require.NoError(t, target.nodes.Start(s.ctx(), near))
	s.awaitReplicas(topic)
}
