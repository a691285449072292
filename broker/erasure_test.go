package broker

import (
	"bytes"
	"crypto/rand"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/client"
)

// filesWith returns the files below a directory that contain a value.
func filesWith(dir string, value []byte) (names []string) {
	for depth := range 8 {
		for _, name := range storefs.Glob(host.FS, dir, strings.Repeat("*/", depth)+"*") {
			if content, _ := storefs.ReadFile(host.FS, name, math.MaxInt32); bytes.Contains(content, value) {
				names = append(names, name)
			}
		}
	}
	return names
}

func TestAnIdleBucketErasesADeletedValueWithinAnHourByDefault(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		ctx, cluster := t.Context(), newClusterWith(t, 1, func(cfg Config) Config {
			cfg.Raft.CompactAfter, cfg.Topics.RetainEvery = 0, 0
			return cfg
		})
		c := cluster.sdk(ctx)
		_, err := c.Admin().CreateTopic(ctx, "people", client.TopicSpec{Partitions: 1, TopicConfig: client.TopicConfig{Compacted: true}})
		require.NoError(t, err)
		bucket, err := c.Bucket(ctx, "people")
		require.NoError(t, err)
		deleted, kept := []byte(rand.Text()), []byte(rand.Text())
		_, err = bucket.Put(ctx, "kept", kept)
		require.NoError(t, err)
		time.Sleep(10 * time.Second) // the next value just misses the first erasure of the Raft log
		_, err = bucket.Put(ctx, "deleted", deleted)
		require.NoError(t, err)
		time.Sleep(4 * time.Minute) // a checkpoint has it by then
		require.NoError(t, bucket.Delete(ctx, "deleted"))
		require.NoError(t, c.Close(ctx))

		dir := cluster.config(1).DataDir
		require.Regexp(t, `\.sst.*\.wal`, filesWith(dir, deleted))
		time.Sleep(time.Hour)
		require.Empty(t, filesWith(dir, deleted))
		require.NotEmpty(t, filesWith(dir, kept))
	})
}
