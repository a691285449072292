package world

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
)

// publishTwice sends one message twice under the same idempotency key. The model allows it one place, like any message.
func (c *call) publishTwice() error {
	return c.withClient(func(ctx context.Context, nc *client.Client) error {
		m, r := c.newRecord(c.topic, 0, c.unique())
		c.update(func() { m.Repeated = true })
		key := fmt.Sprint(m.ID)
		first := nc.PublishOnce(ctx, c.topic.Name, key, r)[0]
		if c.answer(outcomeOf(first.Err), m); first.Err != nil {
			return first.Err
		}
		c.update(func() { m.Place = &model.Place{Partition: int(first.Partition), Offset: int64(first.Offset)} })
		wait.For(c.ctx, c.Duration("after"))
		ctx, cancel := c.request()
		defer cancel()
		if t, err := nc.Admin().DescribeTopic(ctx, c.topic.Name); err != nil || t.ID != first.TopicID { // A new topic knows no keys.
			return err
		}
		second := nc.PublishOnce(ctx, c.topic.Name, key, r)[0]
		if c.recreatedSince(m.From) && outcomeOf(second.Err) != model.Refused && second.TopicID != first.TopicID {
			c.answer(model.Unknown, m) // The topic was replaced after it was described, and may have the repetition.
			c.update(func() { m.Place = nil })
			return second.Err
		}
		repetition := model.Repetition{Span: model.Span{From: m.From, To: c.now()}, First: m.ID, Second: m.ID}
		if second.Err == nil && second.TopicID == first.TopicID {
			repetition.Place = &model.Place{Partition: int(second.Partition), Offset: int64(second.Offset)}
		}
		c.update(func() { c.history.Repetitions = append(c.history.Repetitions, repetition) })
		return second.Err
	})
}
