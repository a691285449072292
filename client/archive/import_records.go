package archive

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// The records of an imported batch and of a step have at most these sizes, unless there is only one.
const importedBatchBytes, stepBytes = 64 << 10, 1 << 20

// copier writes the records of one partition. All its offsets are those of the copy.
type copier struct {
	*importer
	t    *target
	gaps []Gap // those that lie ahead

	batches   []byte // of the next step; they cover the offsets from the target's position to built
	built     protocol.Offset
	stepSize  int
	records   []batch.Record // of the next batch
	offsets   []protocol.Offset
	batchSize int
}

// copyPartition writes what the target lacks, and leaves the gap after it.
func (in *importer) copyPartition(ctx context.Context, t *target) (err error) {
	if t.isComplete() {
		t.before = t.Records
		return nil
	}
	var keys *keyRestorer
	if in.m.Topic.Compacted {
		if keys, err = in.m.newKeyRestorer(ctx, in.dir, t.Partition); err != nil {
			return err
		}
	}
	c := &copier{importer: in, t: t, built: t.at.Next, gaps: []Gap{{To: t.shift}}}
	for _, g := range t.Skipped {
		c.gaps = append(c.gaps, Gap{t.position(g.From), t.position(g.To)})
	}
	resumesAt := t.at.Next
	err = in.m.eachRecord(in.dir, t.Partition, func(it *batch.Iterator, r *batch.Record) error {
		if it.Offset()+t.shift < resumesAt {
			t.before++
			return nil
		}
		if keys != nil {
			if err := keys.rewrite(r, it.Header().AppendTime, time.Now().UnixMilli()); err != nil {
				return err
			}
		}
		return c.add(ctx, it.Offset()+t.shift, r)
	})
	if err == nil {
		err = c.finish(ctx)
	}
	if err != nil {
		return fmt.Errorf("partition %d: %w", t.Partition.Partition, err)
	}
	return nil
}

func (c *copier) add(ctx context.Context, o protocol.Offset, r *batch.Record) error {
	if err := c.skipGapsBelow(ctx, o); err != nil {
		return err
	}
	// Brokers hide a resent record from other subscriptions only if it is alone in a batch that is not compressed.
	size, alone := batch.EncodedSize(r), attr.IsResent(r.Headers)
	var err error
	switch {
	case c.stepSize > 0 && c.stepSize+size > stepBytes:
		err = c.send(ctx, c.end())
	case alone || c.batchSize+size > importedBatchBytes:
		err = c.closeBatch(c.end(), true)
	}
	if err != nil {
		return err
	}
	c.records, c.offsets = append(c.records, *r), append(c.offsets, o)
	c.batchSize, c.stepSize = c.batchSize+size, c.stepSize+size
	if alone {
		return c.closeBatch(o+1, false)
	}
	return nil
}

func (c *copier) finish(ctx context.Context) error {
	end := c.t.position(c.t.End)
	if err := c.skipGapsBelow(ctx, end); err != nil {
		return err
	}
	if err := c.send(ctx, max(end, c.end())); err != nil {
		return err
	}
	return c.skip(ctx, Gap{end, c.t.next})
}

// end returns the offset after the last record or gap that was added.
func (c *copier) end() protocol.Offset {
	if n := len(c.offsets); n > 0 {
		return c.offsets[n-1] + 1
	}
	return c.built
}

// skipGapsBelow repeats the original's gaps, which lag and record counts leave out. The exports of earlier releases do
// not list them, but nothing else makes a hole of unknownOffsets.
func (c *copier) skipGapsBelow(ctx context.Context, o protocol.Offset) error {
	for ; len(c.gaps) > 0 && c.gaps[0].To <= o; c.gaps = c.gaps[1:] {
		if err := c.skip(ctx, c.gaps[0]); err != nil {
			return err
		}
	}
	if o >= c.end()+unknownOffsets {
		return c.skip(ctx, Gap{c.end(), o})
	}
	return nil
}

// skip leaves a gap, as far as the copy has not passed it.
func (c *copier) skip(ctx context.Context, g Gap) error {
	from := max(g.From, c.end())
	if from >= g.To {
		return nil
	}
	if err := c.send(ctx, from); err != nil {
		return err
	}
	c.built = g.To
	return c.advance(ctx, wire.ImportLog{Action: wire.RestoreSkip, Start: g.To})
}

func (c *copier) closeBatch(next protocol.Offset, mayCompress bool) (err error) {
	compress := mayCompress && c.o.Compression != client.NoCompression
	c.batches, err = batch.AppendRestored(c.batches, c.built, next, c.offsets, c.records, compress)
	c.built, c.records, c.offsets, c.batchSize = next, c.records[:0], c.offsets[:0], 0
	return err
}

// send appends everything below an offset.
func (c *copier) send(ctx context.Context, next protocol.Offset) error {
	if err := c.closeBatch(next, true); err != nil {
		return err
	}
	if err := spend(ctx, c.limit, len(c.batches)); err != nil {
		return err
	}
	step := wire.ImportLog{Action: wire.RestoreAppend, Start: c.t.position(c.t.Start), Batches: c.batches}
	c.batches, c.stepSize = nil, 0
	return c.advance(ctx, step)
}

// advance sends a step, after which the partition must end at built.
func (c *copier) advance(ctx context.Context, step wire.ImportLog) error {
	err := c.step(ctx, c.t, step)
	if err == nil && c.t.at.Next != c.built {
		return fmt.Errorf("%w: the same export is being imported by another process", client.ErrFenced)
	}
	return err
}
