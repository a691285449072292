package world

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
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
				out.Publish(c.topic.output(), client.Record{Key: m.Key, Value: m.Value, Headers: []client.Header{why}})
			}
			return nil
		}
		return untilEnd(ctx, run(ctx, nc, stream.Config{Name: c.Verb, Input: c.topic.Name, Batch: 5, OnSkip: onSkip}))
	})
}

// count numbers the records of each key.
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
			return &r.Count, nil
		})
	})
}

// window collects the records of each key and two seconds, and emits their results when the window closes.
func (c *call) window() error {
	return c.process(func(ctx context.Context, nc *client.Client, cfg stream.Config) error {
		return stream.Aggregate(ctx, nc, cfg, stream.Windows[string, []model.Result]{
			Size: 2 * time.Second, Grace: time.Second, Idle: 2 * time.Second,
			Add: func(_ context.Context, e stream.Event[string], all *[]model.Result) error {
				*all = append(*all, c.result(e.Message))
				return nil
			},
			Emit: func(_ context.Context, _ stream.Window, all []model.Result, out *stream.Output) error {
				for _, r := range all {
					out.Publish(c.topic.output(), newResult(r))
				}
				return nil
			},
		})
	})
}
