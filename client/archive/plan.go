package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// planLimit bounds the wait until every partition has a leader.
	planLimit = 30 * time.Second
	// retryAfter is the pause between two attempts while brokers or leaders are missing.
	retryAfter = 200 * time.Millisecond
)

// plan determines what is to be exported.
func plan(ctx context.Context, c *client.Client, topic string, o ExportOptions) (*Manifest, error) {
	m, err := insist(ctx, func(ctx context.Context) (*Manifest, error) { return tryPlan(ctx, c, topic, o) })
	if err == nil && o.Replica == 0 {
		m.planSessions(ctx, c.Admin(), o)
		err = m.planChanges(ctx, c.Admin())
	}
	return m, err
}

// insist retries while brokers or leaders are missing, for at most planLimit.
func insist[T any](ctx context.Context, ask func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, planLimit)
	defer cancel()
	var reason error
	for {
		v, err := ask(ctx)
		if err == nil || lasting(err) {
			return v, err
		}
		if reason == nil || ctx.Err() == nil { // an attempt that was cut short says only that time ran out
			reason = err
		}
		if !wait.For(ctx, retryAfter) {
			return v, fmt.Errorf("%w: %w", context.Cause(ctx), reason)
		}
	}
}

// lasting reports whether an error is permanent.
func lasting(err error) bool {
	var answer *protocol.Error
	return errors.Is(err, client.ErrClosed) || (errors.As(err, &answer) && !answer.Code.Retryable())
}

func tryPlan(ctx context.Context, c *client.Client, topic string, o ExportOptions) (*Manifest, error) {
	m := &Manifest{ID: fmt.Sprintf("%016x", rand.Uint64()), Begun: time.Now().UTC().Truncate(time.Second)}
	a := c.Admin().ViewOf(o.Replica)
	cursors, missing := m.leaderCursors(ctx, a, topic, o) // before the ends, so that none is ahead of the records
	if missing != nil && (!o.Salvage || lasting(missing)) {
		return nil, missing
	}
	if err := m.planGroups(ctx, c.Admin(), topic, o); err != nil {
		return nil, err
	}
	t, err := a.DescribeTopic(ctx, topic)
	if err != nil {
		return nil, err
	}
	m.Topic = shapeOf(&client.Topic{
		ID: t.ID, Name: t.Name, Config: t.Config, Replicas: t.Replicas, Partitions: make([]client.TopicPartition, len(t.Partitions)),
		DefaultReplicas: t.DefaultReplicas,
	})
	if protocol.InternalTopic(topic, m.Topic.Compacted) {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "the topic is internal, and its records apply only to this cluster; "+
			"the export of each topic and the backup of the cluster include the offsets of consumer groups")
	}
	if m.Topic.Compacted && len(o.Until) > 0 {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest,
			"a compacted topic cannot be exported up to an offset, because it no longer has the values that were current there")
	}
	m.Cluster, err = clusterName(ctx, a)
	if err != nil {
		return nil, err
	}
	for i := range t.Partitions {
		d := &t.Partitions[i]
		if len(o.Partitions) > 0 && !slices.Contains(o.Partitions, d.Partition) {
			continue
		}
		if o.Replica != 0 && len(o.Partitions) == 0 && !slices.Contains(d.Replicas, o.Replica) {
			continue
		}
		p, err := extent(d, o.Salvage)
		if o.Replica != 0 {
			p, err = replicaExtent(d, o.Replica)
		}
		if err != nil {
			return nil, err
		}
		if until, ok := o.Until[p.Partition]; ok {
			if until > p.End || until < p.Start {
				return nil, protocol.Errorf(protocol.CodeOffsetOutOfRange,
					"partition %d has offsets %d to %d, so it cannot be exported up to %d", p.Partition, p.Start, p.End, until)
			}
			p.End = until
		}
		m.Partitions = append(m.Partitions, p)
	}
	if o.Replica != 0 && len(m.Partitions) == 0 {
		return nil, protocol.Errorf(protocol.CodeNotFound, "broker %d has no replica of such a partition", o.Replica)
	}
	if missing != nil || slices.ContainsFunc(m.Partitions, func(p Partition) bool { return p.Salvaged != nil }) {
		cursors, err = m.salvageCursors(ctx, a, t)
		if err != nil {
			return nil, err
		}
	}
	m.keepPositions(cursors)
	return m, m.asked(o)
}

// leaderCursors reads the cursors and snapshots from the leaders, unless the export is of one replica.
func (m *Manifest) leaderCursors(
	ctx context.Context, a *client.Admin, topic string, o ExportOptions,
) ([]client.SubscriptionState, error) {
	if o.Replica != 0 {
		return nil, nil
	}
	cursors, err := a.PartitionSubscriptions(ctx, topic, o.Partitions)
	if err != nil {
		return nil, err
	}
	if o.Salvage { // a leader that has lost its majority may resign at any moment, and then has no successor
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, planLimit/3)
		defer cancel()
	}
	return cursors, m.planQueues(ctx, a, topic, cursors, nil)
}

// keepPositions keeps the cursors of the exported partitions, other than those of MQTT clients. The offsets of groups
// stay for all partitions, because a salvage that adds the others may not have them.
func (m *Manifest) keepPositions(cursors []client.SubscriptionState) {
	exported := make(map[protocol.Partition]bool)
	for _, p := range m.Partitions {
		exported[p.Partition] = true
	}
	for _, s := range cursors {
		switch {
		case !exported[s.Partition]:
		case !protocol.IsGroupQueue(s.Subscription):
			m.Subscriptions = append(m.Subscriptions, cursorOf(s))
		case s.Queue != nil && s.Queue.Open() > 0:
			m.Omitted = append(m.Omitted, fmt.Sprintf("partition %d: exports do not include MQTT groups, and %q has %d "+
				"unfinished messages", s.Partition, s.Subscription, s.Queue.Open()))
		}
	}
}

// asked refuses partitions that the topic does not have.
func (m *Manifest) asked(o ExportOptions) error {
	asked := slices.AppendSeq(slices.Clone(o.Partitions), maps.Keys(o.Until))
	for _, p := range asked {
		if int64(p) >= int64(m.Topic.Partitions) {
			return protocol.Errorf(protocol.CodePartitionUnknown, "partition %d does not exist: the topic has %d", p, m.Topic.Partitions)
		}
	}
	return nil
}

// extent returns the current range of a partition. Its leader must have answered, because only a leader has applied
// everything that was acknowledged. A deposed leader may not have noticed yet, so a majority must have answered too,
// and none of them may know a later epoch. Without a leader, a salvage takes the replica with the highest end, but
// waits while one that is starting might have a higher one.
func extent(d *client.PartitionDescription, salvage bool) (Partition, error) {
	p := Partition{Partition: d.Partition, File: fileName(d.Partition), Skipped: gapsOf(d.Gaps)}
	silent, epoch := 0, protocol.Epoch(0)
	var leader, best, starting *client.ReplicaState
	for i := range d.States {
		s := &d.States[i]
		if errors.Is(s.Err, client.ErrReplicaNotReady) {
			starting = s
		} else if s.Err != nil {
			silent++
		}
		if s.Err != nil {
			continue
		}
		epoch = max(epoch, s.Epoch)
		if s.Leading && s.Epoch == epoch {
			leader, p.Start = s, s.Start
		}
		if best == nil || s.Next > best.Next {
			best = s
		}
		p.End = max(p.End, s.Next)
	}
	switch {
	case leader != nil && leader.Epoch == epoch && 2*silent < len(d.States):
		return p, nil
	case salvage && starting != nil:
		return p, protocol.Errorf(protocol.CodeUnavailable, "partition %d: the replica on broker %d is not ready and may have the "+
			"most records: wait until it has started or, if it cannot start, stop that broker to skip it", d.Partition, starting.Broker)
	case salvage && best != nil:
		p.Start = best.Start
		p.Salvaged = &Salvage{Broker: best.Broker, Epoch: best.Epoch, Applied: best.Applied}
		return p, nil
	case salvage:
		return p, protocol.Errorf(protocol.CodeUnavailable, "partition %d: no replica answers", d.Partition)
	}
	return p, protocol.Errorf(protocol.CodeUnavailable, "partition %d has no reachable leader that a majority confirms", d.Partition)
}

// replicaExtent returns the current range of the replica on one broker.
func replicaExtent(d *client.PartitionDescription, broker protocol.BrokerID) (Partition, error) {
	p := Partition{Partition: d.Partition, File: fileName(d.Partition), Skipped: gapsOf(d.Gaps)}
	i := slices.IndexFunc(d.States, func(s client.ReplicaState) bool { return s.Broker == broker })
	if i < 0 {
		return p, protocol.Errorf(protocol.CodeNotFound, "partition %d has no replica on broker %d", d.Partition, broker)
	}
	s := &d.States[i]
	if s.Err != nil {
		return p, protocol.Errorf(protocol.CodeUnavailable, "partition %d: the replica on broker %d: %v", d.Partition, broker, s.Err)
	}
	p.Start, p.End, p.Salvaged = s.Start, s.Next, &Salvage{Broker: broker, Epoch: s.Epoch, Applied: s.Applied, Selected: true}
	return p, nil
}

// clusterName asks the brokers for the name of their cluster.
func clusterName(ctx context.Context, a *client.Admin) (string, error) {
	brokers, err := a.ClusterStatus(ctx)
	if err != nil {
		return "", err
	}
	for _, b := range brokers {
		if b.Err == nil {
			return b.Cluster, nil
		}
	}
	return "", protocol.Errorf(protocol.CodeUnavailable, "no broker answers")
}
