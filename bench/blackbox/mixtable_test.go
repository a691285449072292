//go:build mix

package blackbox

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const statusTopic = applicationPrefix + "status"

// kafkaTable is a compacted topic with a retention that a Kafka client has created. It always has a transaction open.
// The release before treats it as a bucket, and finalising the upgrade gives it Kafka's rules.
type kafkaTable struct {
	mix        *mix
	plain, job *kgo.Client
	step       int
	migrated   bool // the open transaction began after the upgrade was finalised
}

func (m *mix) newKafkaTable(t *testing.T) *kafkaTable {
	t.Helper()
	k := &kafkaTable{mix: m, plain: m.kafkaClient(t), job: m.kafkaClient(t, kgo.TransactionalID("status"), kgo.TransactionTimeout(10*time.Minute))}
	settings := map[string]*string{"cleanup.policy": new("compact,delete"), "retention.ms": new("3600000"), "min.compaction.lag.ms": new("100")}
	_, err := kadm.NewClient(k.plain).CreateTopic(deadline(t, soon), 1, 3, settings, statusTopic)
	require.NoError(t, err)
	awaitMetadata(t, m.Cluster)
	return k
}

func (k *kafkaTable) write(t *testing.T, c *kgo.Client, key, value string) {
	t.Helper()
	// New topics refuse such a timestamp, but one of the release before must still take it.
	r := &kgo.Record{Topic: statusTopic, Key: []byte(key), Value: []byte(value), Timestamp: time.Now().Add(24 * time.Hour)}
	require.NoError(t, c.ProduceSync(deadline(t, time.Minute), r).FirstErr())
}

func (k *kafkaTable) advance(t *testing.T) {
	t.Helper()
	if k.step > 0 {
		k.write(t, k.plain, "card", "blocked")
		require.NoError(t, k.job.EndTransaction(deadline(t, time.Minute), kgo.TryCommit))
		eventually(t, soon, func() error { return k.check(t) })
	}
	k.step, k.migrated = k.step+1, k.mix.finalised
	require.NoError(t, k.job.BeginTransaction())
	k.write(t, k.job, fmt.Sprint("step-", k.step), "done")
	k.write(t, k.job, "card", "active")
}

// check reads the keys with this release, and the records with the tool of the release before.
func (k *kafkaTable) check(t *testing.T) error {
	t.Helper()
	ctx := deadline(t, soon)
	bucket, err := k.mix.client.Bucket(ctx, statusTopic)
	require.NoError(t, err)
	defer bucket.Close(ctx)
	for step := 1; step <= k.step; step++ {
		e, err := bucket.Get(ctx, fmt.Sprint("step-", step))
		if err != nil {
			return err
		}
		if k.migrated && !e.ExpiresAt.IsZero() {
			return fmt.Errorf("%s still has the time to live of the retention", e.Key)
		}
	}
	if k.migrated {
		e, err := bucket.Get(ctx, "card")
		require.NoError(t, err)
		require.Equal(t, "blocked", string(e.Value), "the later append wins")
	}
	require.Equal(t, k.step, strings.Count(k.mix.tool(t, k.mix.before, "", "read", statusTopic, "--stop-at-end"), "done"))
	return nil
}
