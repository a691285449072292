package world

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/broker/sim/plan"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/stream"
)

const resultKey = "result"

func newResult(r model.Result) client.Record {
	value, _ := json.Marshal(r) // A Result has only plain fields.
	return client.Record{Key: []byte(resultKey), Value: value}
}

// result describes the result of a processor for one input.
func (c *call) result(m *client.Message) model.Result {
	return model.Result{Topic: c.topic.Name, Group: c.Verb, Message: c.identifyRecord(&m.Record), Key: string(m.Key)}
}

// process runs a processor that is named after the step's verb. It keeps each skipped record, with the reason.
func (c *call) process(run func(context.Context, *client.Client, stream.Config) error) error {
	if c.topic.Tenant != c.record.Tenant {
		return errNothingToDo
	}
	return c.withClient(func(_ context.Context, nc *client.Client) error {
		defer c.stop(c.newConsumer(model.Processor, c.Verb), false)
		ctx, cancel := c.lifetime()
		defer cancel()
		onSkip := func(_ context.Context, m *client.Message, reason error, out *stream.Output) error {
			if internalKey(m.Key) {
				return nil
			}
			r := c.result(m)
			r.Skipped = true
			out.Publish(c.topic.output(), newResult(r))
			if errors.Is(reason, stream.ErrUndecodable) {
				why := client.Header{Key: "reason", Value: []byte(reason.Error() + strings.Repeat(".", 64))}
				excerpt := m.Value[:min(len(m.Value), smallRecord/2)] // A refused output would stop the processor.
				out.Publish(c.topic.output(), client.Record{Key: m.Key, Value: excerpt, Headers: []client.Header{why}})
			}
			return nil
		}
		err := untilEnd(ctx, run(ctx, nc, stream.Config{Name: c.Verb, Input: c.topic.Name, Batch: 5, OnSkip: onSkip}))
		if errors.Is(err, client.ErrLimitExceeded) {
			return errors.Join(err, c.recordStored())
		}
		return err
	})
}

// recordStored lists the topics of the step's tenant, so that the model can tell what remains of its storage quota.
func (c *call) recordStored() error {
	ctx, cancel := c.request()
	defer cancel()
	topics, err := c.operator.Admin().ListTopics(ctx)
	defaultSegment := uint64(c.brokerConfig(c.sites[0], 1).Topics.SegmentBytes)
	var stored []model.StoredTopic
	for _, t := range topics {
		if tenantOf(t.Name) == c.record.Tenant {
			stored = append(stored, model.StoredTopic{
				Partitions: len(t.Partitions), Limit: int(t.Config.RetentionBytes), Segment: int(cmp.Or(t.Config.SegmentBytes, defaultSegment)),
				Bucket: t.Config.Compacted, Table: t.Config.LogCompaction, Queue: t.Config.QueueRetention,
			})
		}
	}
	c.update(func() { c.record.Stored = stored })
	return err
}

// count numbers the records of each key. Its output for a poison message is too large, so the library must undo the batch.
func (c *call) count() error {
	return c.process(func(ctx context.Context, nc *client.Client, cfg stream.Config) error {
		return stream.Stateful(ctx, nc, cfg, func(_ context.Context, e stream.Event[*string], count *int, out *stream.Output) (*int, error) {
			if internalKey(e.Message.Key) {
				return count, nil
			}
			r := c.result(e.Message)
			if r.Count = 1; count != nil {
				r.Count += *count
			}
			out.Publish(c.topic.output(), newResult(r))
			if r.Message > 0 && locked(c.world, func() bool { return c.history.Messages[r.Message-1].Poison }) {
				out.Publish(c.topic.output(), client.Record{Value: make([]byte, c.history.MaxRecord+1)})
			}
			return &r.Count, nil
		})
	})
}

// tally is count with its numbers in a bucket, which all partitions share.
func (c *call) tally() error {
	return c.process(func(ctx context.Context, nc *client.Client, cfg stream.Config) error {
		b, err := nc.Bucket(ctx, processorTopic(cfg.Input, c.Verb))
		if err != nil {
			return err
		}
		defer func() { _ = b.Close(ctx) }() // All its writes are in transactions.
		return stream.Transform(ctx, nc, cfg, func(ctx context.Context, e stream.Event[string], out *stream.Output) error {
			marks, err := out.Get(ctx, b, e.Key)
			r := c.result(e.Message)
			r.Count = len(marks) + 1
			out.Put(b, e.Key, append(marks, '|'))
			out.Publish(c.topic.output(), newResult(r))
			return unless(err, client.ErrKeyNotFound)
		})
	})
}

// sift has no OnSkip, so the library must keep the records that it cannot decode.
func (c *call) sift() error {
	return c.process(func(ctx context.Context, nc *client.Client, cfg stream.Config) error {
		cfg.OnSkip = nil
		return stream.Transform(ctx, nc, cfg, func(_ context.Context, e stream.Event[*string], out *stream.Output) error {
			if !internalKey(e.Message.Key) {
				out.Publish(c.topic.output(), newResult(c.result(e.Message)))
			}
			return nil
		})
	})
}

// readSkipped reads what the library has kept for sift.
func (c *call) readSkipped() error {
	var kept []model.Kept
	for _, t := range c.knownTopics() {
		if !slices.ContainsFunc(c.planned(model.Sift), func(s plan.Step) bool { return s.Text("topic") == t.Name }) {
			continue
		}
		err := c.scan(c.operator, stream.Config{Name: model.Sift, Input: t.Name}.SkippedTopic(), func(m *client.Message) {
			if internalKey(m.Key) {
				return
			}
			origin, _ := client.ParseJobOutcome(m)
			kept = append(kept, model.Kept{
				Result: model.Result{Topic: t.Name, Group: model.Sift, Message: c.identifyRecord(&m.Record), Key: string(m.Key), Skipped: true},
				Place:  model.Place{Partition: int(origin.Partition), Offset: int64(origin.Offset)}, Reason: origin.Reason,
			})
		})
		if err = unless(err, client.ErrTopicNotFound); err != nil {
			return err
		}
	}
	c.update(func() { c.history.Kept = kept })
	return nil
}

// misfitsOf returns two processors whose state topics have the same name, and one whose state JSON cannot hold.
func misfitsOf(topic string) []stream.Config {
	input := processorTopic(topic, model.Misfits)
	return []stream.Config{{Input: input, Name: "a.b"}, {Input: input + ".a", Name: "b"}, {Input: input, Name: model.Lossy}}
}

// misfits starts those processors together. Each publishes its name if it gets to process a record.
func (c *call) misfits() error {
	type state struct {
		Lossy  bool
		hidden bool
	}
	return c.process(func(ctx context.Context, nc *client.Client, _ stream.Config) error {
		var all errgroup.Group
		for _, cfg := range misfitsOf(c.topic.Name) {
			all.Go(func() error {
				err := stream.Stateful(ctx, nc, cfg, func(_ context.Context, _ stream.Event[[]byte], _ *state, out *stream.Output) (*state, error) {
					out.Publish(c.topic.output(), newResult(model.Result{Topic: c.topic.Name, Group: model.Misfits, Key: cfg.Name}))
					return &state{cfg.Name == model.Lossy, cfg.Name == model.Lossy}, nil
				})
				if isAny(err, stream.ErrForeignState, stream.ErrLossyState) {
					return nil
				}
				return err
			})
		}
		return all.Wait()
	})
}

// collect gathers the results of each key and two seconds, and emits them when the window closes.
func collect[T any](c *call, result func(stream.Event[T]) model.Result) stream.Windows[T, []model.Result] {
	return stream.Windows[T, []model.Result]{
		Size: 2 * time.Second, Grace: time.Second, Idle: 2 * time.Second,
		Add: func(_ context.Context, e stream.Event[T], all *[]model.Result) error {
			*all = append(*all, result(e))
			return nil
		},
		Emit: func(_ context.Context, _ stream.Window, all []model.Result, out *stream.Output) error {
			for _, r := range all {
				out.Publish(c.topic.output(), newResult(r))
			}
			return nil
		},
	}
}

func (c *call) window() error {
	return c.process(func(ctx context.Context, nc *client.Client, cfg stream.Config) error {
		return stream.Aggregate(ctx, nc, cfg, collect(c, func(e stream.Event[string]) model.Result { return c.result(e.Message) }))
	})
}

// regroup is window after a stage that merges all partitions into one.
func (c *call) regroup() error {
	return c.process(func(ctx context.Context, nc *client.Client, cfg stream.Config) error {
		second := stream.Config{Name: cfg.Name, Input: processorTopic(cfg.Input, c.Verb), Batch: cfg.Batch}
		second.OnSkip = func(_ context.Context, m *client.Message, _ error, out *stream.Output) error {
			var r model.Result
			err := json.Unmarshal(m.Value, &r)
			r.Skipped = true
			out.Publish(c.topic.output(), newResult(r))
			return err
		}
		stages, ctx := errgroup.WithContext(ctx)
		stages.Go(func() error {
			return stream.Transform(ctx, nc, cfg, func(_ context.Context, e stream.Event[string], out *stream.Output) error {
				out.Publish(second.Input, newResult(c.result(e.Message)))
				return nil
			})
		})
		stages.Go(func() error {
			return stream.Aggregate(ctx, nc, second, collect(c, func(e stream.Event[model.Result]) model.Result { return e.Value }))
		})
		return stages.Wait()
	})
}

// processorTopic names the topic between the stages of regroup, or the bucket of tally.
func processorTopic(input, verb string) string { return input + "." + verb }

func (w *world) createProcessorTopics(ctx context.Context) (err error) {
	for _, s := range w.planned("regroup", "tally") {
		spec := client.TopicSpec{TopicConfig: client.TopicConfig{Compacted: s.Verb == "tally"}}
		err = errors.Join(err, errorOf(w.operator.Admin().EnsureTopic(ctx, processorTopic(s.Text("topic"), s.Verb), spec)))
	}
	for _, s := range w.planned(model.Misfits) {
		for _, cfg := range misfitsOf(s.Text("topic")) {
			err = errors.Join(err, errorOf(w.operator.Admin().EnsureTopic(ctx, cfg.Input, client.TopicSpec{})),
				errorOf(w.operator.Publish(ctx, cfg.Input, client.Record{Value: []byte(cfg.Name)})))
		}
	}
	return err
}

// deleteState deletes the state topic of count.
func (c *call) deleteState() error {
	e := c.begin(model.Event{Kind: model.StateDeleted, Target: c.topic.Name, Group: model.Count})
	return c.administer(func(ctx context.Context) error {
		err := c.deleteTopic(ctx, c.operator.Admin(), stream.Config{Name: model.Count, Input: c.topic.Name}.StateTopic())
		if err = unless(err, client.ErrTopicNotFound); err == nil {
			c.end(e, 0)
		}
		return err
	})
}
