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

// sizeGuard keeps retention by size from removing records while they are imported. They are batched and compressed
// again, so they can exceed a limit that the originals met. The guard raises the limit for the import, and then lowers
// it as far as the records allow. Buckets and queue retention need no guard, because they refuse records.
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
		err = m.eachBatch(dir, &m.Partitions[i], 0, func(b []byte, _ uint64) error {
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
func (g *sizeGuard) raise(
	ctx context.Context, a *client.Admin, m *Manifest, dir string, t *client.Topic, r *Imported,
) error {
	limit := t.Config.RetentionBytes
	if limit == 0 || !removesOldest(&t.Config) {
		return nil
	}
	stored, bound, err := m.sizes(dir)
	if limit == bound { // an earlier run raised it, and was interrupted
		g.limit = m.Topic.RetentionBytes
	}
	if err != nil || limit >= bound || r.Before == r.Records {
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

// finish lowers the limit again, and fails if retention has removed imported records or is about to.
func (g *sizeGuard) finish(ctx context.Context, a *client.Admin, m *Manifest, o *ImportOptions) error {
	t, err := m.describeLed(ctx, a, o.Topic)
	if err != nil || !removesOldest(&t.Config) {
		return err
	}
	var size, removed, lost uint64
	for _, p := range m.Partitions {
		d := &t.Partitions[p.Partition]
		removed += p.Records - min(p.Records, d.Gaps.Count(d.Start, d.Next))
		lost += p.Records - min(p.Records, d.Gaps.Count(0, d.Next))
		for _, s := range d.States {
			// A topic that is in use may be above its limit for other reasons.
			if s.Leading && (g.limit != 0 || d.Gaps.Count(0, s.Next) == p.Records) {
				size = max(size, s.Bytes)
			}
		}
	}
	if g.limit != 0 {
		t.Config.RetentionBytes = max(g.limit, size)
		if _, err := a.AlterTopic(ctx, t.Name, client.TopicChange{RetentionBytes: &t.Config.RetentionBytes}); err != nil {
			return fmt.Errorf("the size limit is still raised; repeat the import: %w", err)
		}
		if size > g.limit {
			o.warn("the size limit of %s is now %d bytes, so that all imported records fit. Once they are consumed, run "+
				"`trunkline topic alter %s --retention-bytes %d`", t.Name, size, t.Name, g.limit)
		}
	}
	const advice = "import into a new topic that you have created with a larger retention"
	switch limit := t.Config.RetentionBytes; {
	case lost > 0:
		return fmt.Errorf("%w, among them %d of the imported records: import into a new topic", client.ErrDataLost, lost)
	case removed > 0:
		return protocol.Errorf(protocol.CodeLimitExceeded,
			"retention has removed %d of the imported records: %s", removed, advice)
	case limit != 0 && size > limit:
		return protocol.Errorf(protocol.CodeLimitExceeded,
			"the records of a partition take %d bytes, and retention removes those beyond %d: %s", size, limit, advice)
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
