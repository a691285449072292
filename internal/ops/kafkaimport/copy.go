package kafkaimport

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// batchBytes bounds the uncompressed records of a batch, which every reader of one of them must decode.
	batchBytes = 128 << 10
	// requestBytes does the same for a request. A larger record goes alone, up to maxRequestBytes.
	requestBytes    = 2 << 20
	maxRequestBytes = protocol.MaxTransactionBytes - 1<<10
	// unchecked is no leader epoch, not even that of a source without epochs.
	unchecked = -2
)

// errOvertaken ends a partition's turn if another importer, such as that of a cutover, has moved its position.
var errOvertaken = errors.New("another importer is ahead")

// round copies for about roundTime. A partition that fails does not hold up the others.
func (im *Importer) round(ctx context.Context, topics []*topic) (err error) {
	if err := im.refresh(ctx, topics); err != nil {
		return err
	}
	// The copy must not compact records that were written after Kafka had stopped compacting. The settings are therefore
	// read after the offsets, beyond which decode does not go.
	compacted := slices.DeleteFunc(slices.Clone(topics), func(t *topic) bool { return !t.compacted || t.lag() == 0 })
	_ = im.followSettings(ctx, compacted) // the partitions report the failure
	for _, t := range topics {
		if !t.prepared {
			err = worst(err, im.prepare(ctx, t))
		}
	}
	deadline := time.Now().Add(roundTime)
	err = worst(err, each(topics, func(p *partition) error {
		if err := im.copyPartition(ctx, p, deadline); !errors.Is(err, errOvertaken) {
			return err
		}
		return nil
	}))
	if im.o.Progress != nil {
		statuses := make([]Status, len(topics))
		for i, t := range topics {
			statuses[i] = Status{t.name, t.copied.Load(), t.lag()}
		}
		im.o.Progress(statuses)
	}
	return err
}

// step sends a request for a partition, and adopts the position in the answer.
func (im *Importer) step(ctx context.Context, p *partition, r wire.ImportLog) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	r.Partition, r.Source, r.From = protocol.Partition(p.number), p.topic.source, p.position.Next
	position, err := im.target.Admin().ImportLog(ctx, p.topic.name, r)
	if err != nil {
		return err
	}
	if position.Phase < p.position.Phase {
		return fatalf("the topic was re-created in Trunkline: start the import again")
	}
	if p.position = position; r.Action == wire.ImportBegin || position.SourceEpoch != r.SourceEpoch {
		p.checkedEpoch = unchecked
	}
	return nil
}

func (im *Importer) describe(ctx context.Context, p *partition) error {
	return im.step(ctx, p, wire.ImportLog{Action: wire.ImportDescribe})
}

// copyPartition fetches until the deadline, but at least once, while it appends what it has fetched before.
func (im *Importer) copyPartition(ctx context.Context, p *partition, deadline time.Time) error {
	if p.finished() || !p.topic.prepared {
		return nil
	}
	if p.err != nil {
		return p.err
	}
	if err := im.checkHistory(ctx, p); err != nil {
		return err
	}
	from := max(p.next(), p.start)
	if from > p.next() && p.next() > 0 && !p.warnedOfSkip {
		im.printf("warning: partition %s/%d: Kafka has deleted the offsets below %d before all were copied, so the copy begins there too",
			p.topic.name, p.number, from)
		p.warnedOfSkip = true
	}
	switch {
	case from < p.stable:
	case from > p.next():
		return im.write(ctx, p, fetched{next: from, epoch: -1})
	case p.start > p.copiedStart:
		return im.write(ctx, p, fetched{next: from, epoch: int32(p.position.SourceEpoch) - 1})
	}
	var writing errgroup.Group
	for more := true; more && from < p.stable; more = time.Now().Before(deadline) {
		f, err := im.fetch(ctx, p, from)
		if err = worst(writing.Wait(), err); err != nil {
			return err
		}
		from = f.next
		writing.Go(func() error { return im.write(ctx, p, f) })
	}
	return writing.Wait()
}

// write appends records that continue the copy.
func (im *Importer) write(ctx context.Context, p *partition, f fetched) error {
	for {
		before := len(f.records)
		r, next, err := f.take(p.position.Next)
		if err != nil {
			return err
		}
		r.Start = protocol.Offset(p.start)
		if err := im.step(ctx, p, r); err != nil {
			return err
		}
		if p.finished() && p.position.Next < next {
			im.printf("warning: partition %s/%d has been written to in Kafka since its cutover, and those records are not copied", p.topic.name, p.number)
		}
		if p.position.Next != next {
			return errOvertaken
		}
		p.copiedStart = p.start
		if p.topic.copied.Add(int64(before - len(f.records))); len(f.records) == 0 {
			return nil
		}
	}
}

// take removes the records of one request, which covers the offsets in [from, next). They are compressed if Kafka's were.
func (f *fetched) take(from protocol.Offset) (r wire.ImportLog, next protocol.Offset, err error) {
	var offsets []protocol.Offset
	var records []batch.Record
	size, total, compress := 0, 0, false
	flush := func() {
		r.Batches, err = batch.AppendImported(r.Batches, from, next, offsets, records, compress)
		from, offsets, records, size, compress = next, offsets[:0], records[:0], 0, false
	}
	for ; len(f.records) > 0 && err == nil; f.records = f.records[1:] {
		source := f.records[0]
		record := nativeRecord(source)
		n := batch.EncodedSize(&record)
		if total > 0 && total+n > requestBytes {
			break
		}
		if size > 0 && size+n > batchBytes {
			flush()
		}
		offsets, records = append(offsets, protocol.Offset(source.Offset)), append(records, record)
		size, total, compress = size+n, total+n, compress || source.Attrs.CompressionType() != 0
		next, r.SourceEpoch = protocol.Offset(source.Offset+1), uint32(source.LeaderEpoch+1)
	}
	if len(f.records) == 0 {
		next, r.SourceEpoch = protocol.Offset(f.next), uint32(f.epoch+1)
	}
	if err == nil {
		flush()
	}
	if len(r.Batches) > maxRequestBytes {
		err = fatalf("the record before offset %d has %d bytes, and at most %d can be imported", next, total, maxRequestBytes)
	}
	r.Action = wire.ImportAppend
	return r, next, err
}
