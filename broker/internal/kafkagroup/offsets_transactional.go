package kafkagroup

import (
	"bytes"
	"context"
	"math/rand/v2"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/grouprecord"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// prepareOffsets returns the operation that adds the records of offsets to a transaction.
func prepareOffsets(t state.Transaction, records []batch.Record, now int64) (state.Op, error) {
	builder := batch.NewBuilder(batch.None)
	for _, r := range records {
		r.Timestamp = now
		if err := builder.Add(r); err != nil {
			return state.Op{}, err
		}
	}
	b, err := builder.Build(nil, 0, 0, 0)
	number := rand.Uint64() | 2 // neither 0 nor state.OnlyPart
	return state.TransactionPrepare(t, number, &wire.TransactionPart{Batches: [][]byte{b}}), err
}

// pendingOffsets returns the partitions on which open transactions commit offsets for a group.
func pendingOffsets(v *keyindex.View, name string) (map[protocol.TopicPartition]bool, error) {
	pending, prefix := map[protocol.TopicPartition]bool{}, grouprecord.OffsetPrefix(name)
	err := v.Intents(func(w *keyindex.Write) {
		if key, ok := grouprecord.ParseKey(w.Key); ok && bytes.HasPrefix(w.Key, prefix) {
			pending[key.Partition] = true
		}
	})
	return pending, err
}

// pendingOffsets returns the partitions on which open transactions commit offsets. While it has any, the group must be kept.
func (g *group) pendingOffsets() (pending map[protocol.TopicPartition]bool, err error) {
	err = g.s.Partition.ViewKeys(func(v *keyindex.View) (err error) {
		pending, err = pendingOffsets(v, g.name)
		return err
	})
	return pending, err
}

// StableOffsets is Offsets for a consumer that must not start before an offset that a transaction may yet commit. It also
// returns the partitions that have such an offset, whether or not they were asked for.
func (c *Coordinator) StableOffsets(ctx context.Context, by Caller, name string, partitions []protocol.TopicPartition) (
	found []Offset, pending map[protocol.TopicPartition]bool, err error) {
	err = c.viewGroup(ctx, by, name, func(v *keyindex.View) (err error) {
		if found, err = findOffsets(v, name, partitions); err == nil {
			pending, err = pendingOffsets(v, name)
		}
		return err
	})
	return found, pending, err
}
