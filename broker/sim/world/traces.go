package world

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/broker/sim/plan"
	"github.com/trunkline/trunkline/client"
)

// trace asks what has happened to the messages with a key.
func (c *call) trace() error {
	return c.administer(func(ctx context.Context) error {
		t := model.Trace{Topic: c.topic.Name, Key: c.Text("key"), Final: c.record.Final, Jobs: map[model.Place]model.TracedJob{}}
		t.From = c.now()
		traces, err := c.operator.TraceKey(ctx, t.Topic, t.Key, time.Time{}, time.Time{})
		if err != nil {
			return err
		}
		for _, trace := range traces {
			for _, s := range trace.Steps {
				if s.Topic == t.Topic && s.Subscription == model.Work && s.Outcome != "" {
					at := model.Place{Partition: int(s.ID.Partition), Offset: int64(s.ID.Offset)}
					t.Jobs[at] = model.TracedJob{Outcome: s.Outcome, Continues: s.Next != client.MessageID{}}
				}
			}
		}
		t.To = c.now()
		c.update(func() { c.history.Traces = append(c.history.Traces, t) })
		return nil
	})
}

// finalTraces returns the traces of the topics that have had a work queue.
func (w *world) finalTraces() (steps plan.Plan) {
	for _, s := range w.finalConsumers() {
		if s.Verb != "work" || s.Has("group") {
			continue
		}
		for _, key := range []string{"k1", "k2", "k3"} {
			steps = append(steps, step("trace", "topic="+s.Text("topic"), "key="+key))
		}
	}
	return steps
}
