package archive

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
)

// recordOverhead is how much a record is allowed to grow in an import: by a batch of its own, and by the headers that
// brokers add.
const recordOverhead = 1 << 10

// sizeGuard keeps the size limit from refusing imported records, or from removing them when the topic is resumed. They
// are batched and compressed again, so they can exceed a limit that the originals met. The guard raises the limit for
// the import, and then lowers it as far as the records allow. Buckets and queue retention need no guard, because their
// limits remove nothing.
type sizeGuard struct {
	limit uint64 // to return to; 0 if it was not raised
}

func removesOldest(c *client.TopicConfig) bool {
	return (!c.Compacted || c.LogCompaction) && !c.QueueRetention
}

// sizes returns the size of the largest partition as it was stored, and a bound of its size after an import.
func (m *Manifest) sizes(dir string) (stored, bound uint64, err error) {
	for i := 0; i < len(m.Partitions) && err == nil; i++ {
		var packed, unpacked uint64
		err = m.eachBatch(dir, &m.Partitions[i], func(b []byte) error {
			h, err := batch.ParseHeader(b)
			if err == nil {
				packed, unpacked = packed+uint64(len(b)), unpacked+h.Unpacked(b)
			}
			return err
		})
		stored, bound = max(stored, packed), max(bound, unpacked+m.Partitions[i].Records*recordOverhead)
	}
	return stored, bound, err
}

// raise lifts the topic's size limit if the records that remain to be imported might exceed it.
func (g *sizeGuard) raise(ctx context.Context, in *importer) error {
	a, m, t := in.admin, in.m, in.topic
	limit := t.Config.RetentionBytes
	if limit == 0 || !removesOldest(&t.Config) {
		return nil
	}
	stored, bound, err := m.sizes(in.dir)
	if limit == bound { // an earlier run raised it, and was interrupted
		g.limit = m.Topic.RetentionBytes
	}
	if err != nil || limit >= bound || !in.hasRecordsToCopy() {
		return err
	}
	_, err = a.AlterTopic(ctx, t.Name, client.TopicChange{RetentionBytes: &bound})
	switch {
	case err == nil:
		g.limit = limit
	case !lasting(err):
		return err
	case stored > limit:
		return fmt.Errorf("a partition of the export has %d bytes, of which retention would keep %d, and that limit "+
			"(topic alter --retention-bytes) cannot be raised: %w", stored, limit, err)
	}
	return nil // if rights or quotas forbid the change, the records probably fit, which finish checks
}

// finish lowers the limit again, and fails if retention would remove imported records.
func (g *sizeGuard) finish(ctx context.Context, in *importer) error {
	t, err := in.m.describeLed(ctx, in.admin, in.o.Topic)
	if err != nil || !removesOldest(&t.Config) {
		return err
	}
	var size uint64
	for _, p := range in.targets {
		if p.at.Phase.Held() {
			size = max(size, t.Partitions[p.Partition.Partition].Bytes)
		}
	}
	if g.limit == 0 {
		if limit := t.Config.RetentionBytes; limit != 0 && size > limit {
			return protocol.Errorf(protocol.CodeLimitExceeded, "the records of a partition take %d bytes, and retention would "+
				"remove those beyond %d: raise that limit (topic alter --retention-bytes), and repeat the import", size, limit)
		}
		return nil
	}
	if _, err := in.admin.AlterTopic(ctx, t.Name, client.TopicChange{RetentionBytes: new(max(g.limit, size))}); err != nil {
		return fmt.Errorf("the size limit is still raised; repeat the import: %w", err)
	}
	if size > g.limit {
		in.o.warn("the size limit of %s is now %d bytes, so that all imported records fit. Once they are consumed, run "+
			"`trunkline topic alter %s --retention-bytes %d`", t.Name, size, t.Name, g.limit)
	}
	return nil
}

// describeLed describes a topic once the leaders of all exported partitions answer.
func (m *Manifest) describeLed(ctx context.Context, a *client.Admin, topic string) (*client.TopicDescription, error) {
	return insist(ctx, func(ctx context.Context) (*client.TopicDescription, error) {
		t, err := a.DescribeTopic(ctx, topic)
		if err == nil && len(t.Partitions) < m.Topic.Partitions {
			err = protocol.Errorf(protocol.CodeTopicNotFound, "the topic was replaced during the import")
		}
		for i := 0; i < len(m.Partitions) && err == nil; i++ {
			_, err = extent(&t.Partitions[m.Partitions[i].Partition], false)
		}
		return t, err
	})
}
