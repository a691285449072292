package client_test

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// TestHashPartition keeps to the examples of protocol/SPEC.md: clients in other languages must agree.
func TestHashPartition(t *testing.T) {
	for key, want := range map[string]int{"": 1, "a": 0, "caller-17": 3} {
		require.Equal(t, want, client.HashPartition([]byte(key), 8), "key %q", key)
	}
}

// TestMurmur2Partition compares with the hashes of Kafka's Java client, and with the examples of protocol/SPEC.md.
func TestMurmur2Partition(t *testing.T) {
	for key, hash := range map[string]int32{
		"21": -973932308, "abc": 479470107, "foobar": -790332482, "a-little-bit-long-string": -985981536,
	} {
		require.EqualValues(t, hash&math.MaxInt32, client.Murmur2Partition([]byte(key), math.MaxInt32), "key %q", key)
	}
	for key, want := range map[string]int{"": 1, "a": 4, "foobar": 6} {
		require.Equal(t, want, client.Murmur2Partition([]byte(key), 8), "key %q", key)
	}
}

func TestTheTopicChoosesThePartitioner(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, c, _ := filled(t, 1, 0)
		create := func(name string, config client.TopicConfig) {
			topic, err := c.Admin().CreateTopic(within(t), name, client.TopicSpec{Partitions: 8, TopicConfig: config})
			require.NoError(t, err)
			require.Equal(t, config.Partitioner, topic.Config.Partitioner)
		}
		create("plain", client.TopicConfig{Partitioner: protocol.PartitionerMurmur2})
		create("bucket", client.TopicConfig{Partitioner: protocol.PartitionerMurmur2, Compacted: true})
		fc.CreateTopic("future", 8)
		fc.Configure("future", wire.TopicConfig{Partitioner: 9})
		future, err := c.Admin().DescribeTopic(within(t), "future")
		require.NoError(t, err)
		require.EqualValues(t, 9, future.Config.Partitioner)
		record := client.Record{Key: []byte("a"), Value: []byte("v")}
		_, err = c.Publish(within(t), "plain", record)
		require.NoError(t, err)

		w, err := c.Worker(within(t), "t", "work")
		require.NoError(t, err)
		_, err = c.Publish(within(t), "t", record)
		require.NoError(t, err)
		j, err := w.Receive(within(t))
		require.NoError(t, err)
		require.ErrorIs(t, w.Forward("future", j), client.ErrUnsupported)
		require.NoError(t, w.Forward("plain", j))
		require.NoError(t, w.Close(within(t)))
		require.Equal(t, []string{"v", "v"}, values(fc, "plain", 4))

		b, err := c.Bucket(within(t), "bucket")
		require.NoError(t, err)
		_, err = b.Put(within(t), "a", []byte("v"))
		require.NoError(t, err)
		require.Equal(t, []string{"v"}, values(fc, "bucket", 4))
		_, err = b.Get(within(t), "a")
		require.NoError(t, err)

		_, err = c.Producer(within(t), "future")
		require.ErrorIs(t, err, client.ErrUnsupported)
	})
}

func TestPartitionerChoosesUnlessTheRecordDoes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fc, c, _ := filled(t, 3, 0)
		byLength := func(r *client.Record, _ int) int { return len(r.Value) }
		p, err := c.Producer(within(t), "t", client.WithPartitioner(byLength))
		require.NoError(t, err)
		for _, r := range []client.Record{
			{Value: []byte("a")}, {Value: []byte("bb"), Key: []byte("a")}, {Value: []byte("c"), Partition: client.OnPartition(0)},
		} {
			_, err = p.Publish(within(t), r)
			require.NoError(t, err)
		}
		_, err = p.Publish(within(t), client.Record{Value: []byte("ddd")})
		require.ErrorContains(t, err, "partitioner chose 3 of 3 partitions")
		require.Equal(t, [][]string{{"c"}, {"a"}, {"bb"}}, [][]string{values(fc, "t", 0), values(fc, "t", 1), values(fc, "t", 2)})
	})
}
