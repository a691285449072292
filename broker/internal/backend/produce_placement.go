package backend

import (
	"cmp"

	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// checkPlacement refuses a record that would give a bucket's key a second partition. The rule needs level 9, because
// Kafka's compacted topics, whose producers may choose any partition, are buckets below it.
func (pr *Producer) checkPlacement(t *wire.TopicInfo, r *batch.Record) error {
	misplaced := topicrules.CheckPlacement(t.Name, &t.Config, len(t.Partitions), pr.tp.Partition, r.Key)
	// The topic is read again after the level, because finalising may just have given it log compaction.
	if b := pr.p.b; misplaced == nil || !b.hasSafeguards() || b.topic(t.ID).Config.LogCompaction {
		return nil
	}
	if r.Value != nil || pr.part == nil {
		return misplaced
	}
	// A tombstone may remove a copy that was written below that level. Its own tombstone counts too, because the batch
	// may be a repeat.
	err := pr.part.ViewKeys(func(v *keyindex.View) error {
		e, err := v.Entry(r.Key)
		if e != nil {
			misplaced = nil
		}
		return err
	})
	return cmp.Or(err, misplaced)
}

func (b *Backend) hasSafeguards() bool { return b.checkSafeguards() == nil }
