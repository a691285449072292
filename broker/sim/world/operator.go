package world

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/archive"
	"github.com/trunkline/trunkline/internal/ops/health"
	"github.com/trunkline/trunkline/protocol"
)

func (c *call) seek() error {
	seek, kinds := client.Seek{Force: c.Has("force")}, []model.Kind{model.Replayed}
	switch c.Text("to") {
	case "earliest":
		seek.To = client.Earliest()
	case "offset-0": // Retention may have removed it.
		seek.To = client.AtOffset(0)
	case "back":
		seek.Shift = -2
	case "time": // A shared subscription keeps its unfinished messages.
		if seek.To = client.AtTime(time.Now().Add(-2 * time.Second)); c.Text("group") != model.Work {
			kinds = append(kinds, model.Skipped)
		}
	case "latest":
		seek.To, kinds = client.Latest(), []model.Kind{model.Skipped}
	case "forward":
		seek.Shift, kinds = 1, []model.Kind{model.Skipped}
	}
	return c.move(kinds, func(ctx context.Context) ([]client.CursorMove, error) {
		return c.operator.Admin().SeekSubscription(ctx, c.topic.Name, c.Text("group"), seek)
	})
}

func (c *call) unsubscribe() error {
	return c.move([]model.Kind{model.Unsubscribed}, func(ctx context.Context) ([]client.CursorMove, error) {
		return c.operator.Admin().DeleteSubscription(ctx, c.topic.Name, c.Text("group"))
	})
}

// move records a change of a subscription. One that fails without a clear answer may happen at any later time.
func (c *call) move(kinds []model.Kind, request func(context.Context) ([]client.CursorMove, error)) error {
	var events []*model.Event
	for _, kind := range kinds {
		events = append(events, c.begin(model.Event{Kind: kind, Target: c.topic.Name, Group: c.Text("group")}))
	}
	ctx, cancel := c.request()
	defer cancel()
	var moves []client.CursorMove
	err := c.repeat(func() error {
		moved, err := request(ctx)
		moves = append(moves, moved...)
		return err
	})
	if err != nil && c.unlessOrderRefused(c.Text("group"), err) == nil {
		err = client.ErrInUse // It is as clear an answer.
	}
	answered := unless(err, client.ErrInUse, client.ErrNotFound) == nil && c.calmSince(events[0].From)
	for _, e := range events {
		if answered && len(moves) == 0 {
			c.retract(e)
		} else if answered || err == nil {
			c.end(e, 0)
		}
		if to := c.Text("to"); err == nil && (to == "earliest" || to == "latest") {
			c.update(func() { e.Sure = c.open() })
		}
	}
	return unless(err, client.ErrInUse, client.ErrNotFound)
}

// export copies a topic through an archive. The model takes the copy for a scan at the time of the export,
// with the same offsets.
func (c *call) export() error {
	return c.exclusively(c.topic.Name, func() error {
		name := fmt.Sprint("copy", c.unique())
		dir := filepath.Join(c.scratch, name)
		r := c.newConsumer(model.Scan, "")
		ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
		defer cancel()
		// The copy has the topic's retention, so what it may lack is measured up to the end of the scan.
		manifest, err := archive.Export(ctx, c.operator, c.topic.Name, dir, archive.ExportOptions{Pack: true})
		var imported *archive.Imported
		if err == nil {
			opts := archive.ImportOptions{Topic: name, Replicas: 1, Subscriptions: c.Has("subscriptions")}
			imported, err = archive.Import(ctx, c.operator, dir, opts)
			defer func() {
				_ = c.administer(func(ctx context.Context) error { return c.deleteTopic(ctx, c.operator.Admin(), name) }) // It may not exist.
			}()
		}
		if err == nil {
			err = c.scan(c.operator, name, func(m *client.Message) {
				if !imported.Moved {
					c.receive(r, m, 0)
				} else if !internalKey(m.Key) {
					c.deliver(r, model.Delivery{Message: c.identifyRecord(&m.Record), Key: string(m.Key)})
				}
			})
		}
		c.stop(r, err == nil && len(manifest.Losses()) == 0)
		return unless(err, client.ErrInUse) // A group that is not one of consumers takes no offsets while it has members.
	})
}

// measureLimited records the size of the logs that have a limit.
func (w *world) measureLimited() {
	ctx, cancel := context.WithTimeout(w.ctx, time.Second)
	defer cancel()
	for _, t := range w.knownTopics() {
		if t.Compacted || w.settings(t).Limit == 0 {
			continue
		}
		if described, err := w.operator.Admin().DescribeTopic(ctx, t.Name); err == nil {
			measured := model.Event{Kind: model.Measured, Target: t.Name}
			for _, p := range described.Partitions {
				measured.Value = max(measured.Value, int64(p.Bytes))
			}
			w.end(w.begin(measured), 0)
		}
	}
}

// inspect asks what the console asks.
func (c *call) inspect() error {
	ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
	defer cancel()
	admin, name := c.operator.Admin(), c.topic.Name
	err := errors.Join(errorOf(admin.DescribeTopic(ctx, name)),
		errorOf(admin.Lag(ctx, name)), errorOf(admin.Producers(ctx)), errorOf(admin.ClusterPlan(ctx)), errorOf(admin.Quarters(ctx)),
		errorOf(admin.TopicStats(ctx)), errorOf(admin.History(ctx, client.HistoryQuery{Topic: name})), errorOf(admin.Access(ctx)),
		errorOf(admin.Permissions(ctx, name, audit)), unless(errorOf(admin.Usage(ctx, c.topic.Tenant)), client.ErrNotFound),
		errorOf(admin.Sessions(ctx, client.SessionQuery{})))
	groups, groupsErr := admin.GroupOffsets(ctx, name)
	err = errors.Join(err, groupsErr)
	for _, offsets := range groups {
		err = errors.Join(err, errorOf(admin.GroupLag(ctx, name, offsets)))
	}
	if c.topic.Compacted {
		return err
	}
	return cmp.Or(err, unless(errorOf(admin.ParkedKeys(ctx, name, model.Work)), client.ErrNotFound),
		unless(errorOf(admin.SubscriptionPolicy(ctx, name, model.Work)), client.ErrNotFound))
}

// health does what `trunkline cluster health` does.
func (c *call) health() error {
	ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
	defer cancel()
	h := &model.Health{Span: c.open(), Problems: map[string]string{}, Final: c.final}
	snapshot, err := health.ReadSettled(ctx, c.operator.Admin())
	if err != nil {
		return err
	}
	c.recordLayout(snapshot)
	snapshot.ReadTransactions(ctx, c.operator.Admin())
	h.Zones = c.observeZones(snapshot)
	for _, t := range snapshot.Topics {
		for _, p := range t.Partitions {
			h.Unplaced += max(0, min(t.Replicas, len(snapshot.Brokers))-len(p.Replicas))
		}
	}
	if c.final {
		h.Unsynced = c.probeReadiness(ctx)
	}
	for _, f := range snapshot.Diagnose() {
		if f.Severity > health.Info {
			h.Problems[f.Code] = f.Text
		}
	}
	c.update(func() { h.To, c.history.Health = c.now(), append(c.history.Health, h) })
	return nil
}

// probeReadiness returns the reasons of the brokers that serve clients, but would hold up a rolling update.
func (c *call) probeReadiness(ctx context.Context) (reasons []string) {
	for _, n := range c.liveNodes() {
		if p := n.process.Load(); p != nil && p.broker.Load() != nil && n.ready() {
			probe, cancel := context.WithTimeout(ctx, 5*time.Second)
			if err := p.broker.Load().Synced(probe); err != nil {
				reasons = append(reasons, fmt.Sprintf("broker %d: %v", n.id, err))
			}
			cancel()
		}
	}
	return reasons
}

// disconnect closes the connections of an application.
func (c *call) disconnect() error {
	defer c.end(c.begin(model.Event{Kind: model.Disconnected, Target: c.record.App}), time.Second)
	ctx, cancel := c.request()
	defer cancel()
	brokers, err := c.operator.Admin().ConnectedClients(ctx)
	for _, b := range brokers {
		for _, connected := range b.Clients {
			if connected.Name == c.record.App {
				err = errors.Join(err, unless(c.operator.Admin().CloseConnection(ctx, b.Broker, connected), client.ErrNotFound))
			}
		}
	}
	return err
}

func (c *call) abortTransactions() error {
	defer c.end(c.begin(model.Event{Kind: model.AbortedByCommand}), 0)
	ctx, cancel := c.request()
	defer cancel()
	list, err := c.operator.Admin().Transactions(ctx)
	for _, t := range list.Transactions {
		err = errors.Join(err,
			unless(c.operator.Admin().AbortTransaction(ctx, t.ID), client.ErrNotFound, code(protocol.CodeInvalidTransactionState)))
	}
	return err
}
