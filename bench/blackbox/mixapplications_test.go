//go:build mix

package blackbox

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/client"
)

// mixApplication uses one kind of stored state, and has work in progress whenever the brokers change their release.
type mixApplication interface {
	// advance checks and completes the work that the previous call has left, and leaves new work in progress.
	advance(t *testing.T)
}

const (
	// applicationPrefix begins the names of the applications' topics, whose contents the applications check themselves.
	applicationPrefix = "app."
	// paddingKey marks the records that only make a Raft log grow. Applications ignore them.
	paddingKey = "padding"
)

// snapshotTopics have one partition each. Together, their snapshots carry every kind of partition state.
var snapshotTopics = []string{"bulk", stateBucket, paymentsTopic, balancesTopic, textsTopic}

// startApplications starts an application for each kind of state. The cluster needs Kafka and MQTT listeners.
func (m *mix) startApplications(t *testing.T) {
	t.Helper()
	bucket := m.newStateBucket(t)
	m.applications = []mixApplication{
		newKeyWriter(t, m.client, bucket), &lockHolder{bucket: bucket}, &objectWriter{bucket: bucket},
		m.newTransactionalProducer(t), m.newConsumerGroup(t), m.newDevices(t), m.newScheduler(t), m.newKafkaTable(t),
	}
}

func (m *mix) advanceApplications(t *testing.T) {
	t.Helper()
	for _, a := range m.applications {
		a.advance(t)
	}
}

// createConfigured creates a topic with one partition and three replicas.
func (m *mix) createConfigured(t *testing.T, name string, config client.TopicConfig) {
	t.Helper()
	_, err := m.client.Admin().CreateTopic(deadline(t, soon), name, client.TopicSpec{Replicas: 3, TopicConfig: config})
	require.NoError(t, err)
	awaitMetadata(t, m.Cluster)
}

// committedValues returns the values that a reader finds in a topic with one partition.
func committedValues(t *testing.T, c *client.Client, topic string) (values []string) {
	t.Helper()
	require.NoError(t, payload.ReadAll(deadline(t, soon), c, topic, func(m *client.Message) {
		if string(m.Key) != paddingKey {
			values = append(values, string(m.Value))
		}
	}))
	return values
}
