package client_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

// TestHashPartition keeps to the examples of protocol/SPEC.md: clients in other languages must agree.
func TestHashPartition(t *testing.T) {
	for key, want := range map[string]int{"": 1, "a": 0, "caller-17": 3} {
		require.Equal(t, want, client.HashPartition([]byte(key), 8), "key %q", key)
	}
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
