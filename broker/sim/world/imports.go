package world

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// importLog copies a made-up log with holes into a new topic, and scans it.
func (c *call) importLog() error {
	im, admin := model.Import{Span: c.open(), Topic: fmt.Sprint("imported", c.unique()), Start: uint64(c.Int("start"))}, c.operator.Admin()
	ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
	defer cancel()
	defer func() {
		_ = c.administer(func(ctx context.Context) error { return c.deleteTopic(ctx, admin, im.Topic) }) // It may not exist.
	}()
	config := client.TopicConfig{Compacted: c.Has("compacted"), LogCompaction: c.Has("compacted"), SegmentAge: 100 * time.Millisecond}
	if _, err := admin.CreateTopic(ctx, im.Topic, client.TopicSpec{TopicConfig: config}); err != nil {
		return err
	}
	if err := c.copyLog(ctx, &im); err != nil {
		if d, _ := admin.DescribeTopic(ctx, im.Topic); d != nil && len(d.Partitions[0].Gaps) > 0 { // A recovery has taken the offsets.
			c.excuse(model.LostTail)
			return unless(err, code(protocol.CodeInvalidRequest))
		}
		return err
	}
	err := c.scan(c.operator, im.Topic, func(m *client.Message) {
		if string(m.Key) != intruder || uint64(m.Offset) <= im.Source[len(im.Source)-1].Offset { // One that timed out may arrive late.
			im.Read = append(im.Read, model.Placed{Offset: uint64(m.Offset), Key: string(m.Key), Timestamp: m.Timestamp.UnixMilli()})
		}
	})
	if err == nil {
		c.update(func() {
			im.To = c.now()
			c.history.Imports = append(c.history.Imports, im)
		})
	}
	return err
}

const intruder = "intruder"

// copyLog sends every step twice, as an importer does that has lost the answer, while another writer tries to publish.
func (c *call) copyLog(ctx context.Context, im *model.Import) error {
	steps, next, hole := []wire.ImportLog{{Action: wire.ImportBegin}}, protocol.Offset(0), protocol.Offset(c.Int("hole"))
	for n := range 4 {
		offsets, end := []protocol.Offset{next + hole, next + hole + 1, next + 2*hole + 2}, next+3*hole+3
		var records []batch.Record
		for _, o := range offsets {
			r := model.Placed{Offset: uint64(o), Key: fmt.Sprint(o), Timestamp: int64(1000 + o%7)}
			im.Source, records = append(im.Source, r), append(records, batch.Record{Key: []byte(r.Key), Value: make([]byte, 100), Timestamp: r.Timestamp})
		}
		batches, err := batch.AppendImported(nil, next, end, offsets, records, n%2 == 0)
		if err != nil {
			return err
		}
		steps, next = append(steps, wire.ImportLog{Action: wire.ImportAppend, From: next, Start: protocol.Offset(im.Start), Batches: batches}), end
	}
	for n, step := range append(steps, wire.ImportLog{Action: wire.ImportFinish, From: next}) {
		for range 2 {
			if _, err := c.operator.Admin().ImportLog(ctx, im.Topic, step); err != nil {
				return err
			}
		}
		if c.pause("pause"); n == 1 {
			im.Intruded = errorOf(c.operator.Publish(ctx, im.Topic, client.Record{Key: []byte(intruder)})) == nil
		}
	}
	return nil
}
