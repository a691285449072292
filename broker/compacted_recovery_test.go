package broker

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/salvage"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// compactedBucket creates a bucket whose keys "k0" to "k2" are only in the key indexes, at the offsets 3 to 5.
func (p *testCluster) compactedBucket(ctx context.Context, c *client.Client) (*client.Bucket, protocol.TopicPartition) {
	topic, err := c.Admin().CreateTopic(ctx, "kv", client.TopicSpec{TopicConfig: client.TopicConfig{Compacted: true, CompactionLag: time.Millisecond}})
	require.NoError(p.t, err)
	kv, err := c.Bucket(ctx, "kv")
	require.NoError(p.t, err)
	for i := range 6 {
		_, err = kv.Put(ctx, fmt.Sprint("k", i%3), []byte(strings.Repeat("v", 10_000)))
		require.NoError(p.t, err)
	}
	tp := protocol.TopicPartition{Topic: topic.ID}
	p.sent[tp] = 6
	p.await("compacted", func() bool { return p.compacted(tp) })
	for _, b := range p.brokers {
		replica, _ := b.controller.Get(tp)
		require.NoError(p.t, replica.FSM().Sync())
	}
	return kv, tp
}

const blobFiles = "partitions/*/data/keys.*/*.blob"

func TestDamagedKeyIndexIsRebuilt(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		defer p.closeAll()
		ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
		defer cancel()
		c := p.sdk(ctx)
		defer c.Close(ctx)
		_, tp := p.compactedBucket(ctx, c)
		scrub := func() error {
			replica, _ := p.brokers[3].controller.Get(tp)
			return replica.FSM().Scrub(ctx, func(int) error { return nil })
		}
		p.corrupt(3, blobFiles)
		require.ErrorContains(t, scrub(), "the key index is damaged")
		p.await("recovered", func() bool { return p.log.count("replica has recovered") == 1 && p.recovered() })
		require.NoError(t, scrub())
		replica, _ := p.brokers[3].controller.Get(tp)
		require.EqualValues(t, 3, replica.FSM().KeySummary().Keys)
		require.Empty(t, p.brokers[3].fatal)
	})
}

// salvaged returns the records that a directory yields, and whether their topic is known to be compacted.
func salvaged(t *testing.T, dir string) (records []string, compacted bool) {
	source, err := salvage.Open(realCopy(t, dir), func(err error) { t.Log(err) })
	require.NoError(t, err)
	defer source.Close()
	res, err := source.Topics[0].Replicas[0].Read(func(_ *batch.Header, b []byte) error {
		it, err := batch.Records(b, batch.ReadOptions{})
		if err != nil {
			return err
		}
		for r, ok := it.Next(); ok; r, ok = it.Next() {
			records = append(records, fmt.Sprintf("%d %s", it.Offset(), r.Key))
		}
		return it.Err()
	})
	require.NoError(t, err)
	require.Zero(t, res.Start)
	return records, res.Compacted
}

func TestSalvageReadsTheKeyIndex(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 1)
		defer p.closeAll()
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		defer cancel()
		c := p.sdk(ctx)
		defer c.Close(ctx)
		kv, _ := p.compactedBucket(ctx, c)
		cfg := p.founder(1)
		p.closeAll()
		data, old := p.glob(1, "partitions/*/data")[0], filepath.Join(tempDir(t), "data")
		copyDir(t, data, host.FS, old)
		p.open(cfg)
		_, err := kv.Create(ctx, "k0", []byte("rejected"))
		require.ErrorIs(t, err, client.ErrKeyExists)
		_, err = kv.Update(ctx, "k1", []byte("new"), 5)
		require.NoError(t, err)
		p.closeAll()

		// With the old files, only a replay of the Raft log on the old index yields the last record.
		require.NoError(t, host.FS.RemoveAll(data))
		copyDir(t, old, host.FS, data)
		records, _ := salvaged(t, p.config(1).DataDir)
		require.Equal(t, []string{"3 k0", "4 k1", "5 k2", "6 k1"}, records)

		p.corrupt(1, blobFiles)
		records, _ = salvaged(t, p.config(1).DataDir)
		require.Contains(t, records, "6 k1")

		require.NoError(t, host.FS.Remove(filepath.Join(old, "checkpoint")))
		records, compacted := salvaged(t, filepath.Dir(old))
		require.True(t, compacted)
		require.Subset(t, records, []string{"3 k0", "4 k1", "5 k2"})
	})
}
