package world

import (
	"context"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
)

func (c *call) countJobs() error {
	return c.withClient(func(ctx context.Context, nc *client.Client) error {
		n := model.JobCount{Span: c.open(), Topic: c.topic.Name}
		all, err := nc.Admin().Subscriptions(ctx, c.topic.Name)
		if err != nil {
			return err
		}
		for _, s := range all {
			if q := s.Queue; q != nil && s.Subscription == model.Work {
				n.Ready += int(q.Ready)
				n.Scheduled += int(q.Scheduled)
				n.Running += int(q.Running)
				n.Unfinished += int(q.Open() - q.Letters)
			}
		}
		n.To = c.now()
		c.update(func() { c.history.JobCounts = append(c.history.JobCounts, n) })
		return nil
	})
}
