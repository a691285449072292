package world

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline/trunkline/broker/sim/model"
)

// ownerships records which partitions a member of a Kafka group has. The world's lock guards current.
type ownerships struct {
	w       *world
	by      *model.Consumer
	current map[int32]*model.Ownership
}

func (o *ownerships) assigned(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
	o.w.update(func() {
		for _, p := range partitions[o.by.Topic] {
			if o.current[p] == nil {
				o.current[p] = &model.Ownership{Span: o.w.open(), By: o.by, Partition: int(p)}
				o.w.history.Ownerships = append(o.w.history.Ownerships, o.current[p])
			}
		}
	})
}

func (o *ownerships) revoked(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
	o.w.update(func() {
		for _, p := range partitions[o.by.Topic] {
			if owned := o.current[p]; owned != nil {
				owned.To = o.w.now()
				delete(o.current, p)
			}
		}
	})
}

func (o *ownerships) commit(ctx context.Context, kc *kgo.Client, records []*kgo.Record) error {
	sent := o.w.now()
	if err := kc.CommitRecords(ctx, records...); err != nil {
		return err
	}
	o.w.update(func() {
		for _, owned := range o.current {
			owned.Confirmed = sent
		}
	})
	return nil
}
