package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

// salvageCursors reads the cursors of a topic that lacks some leaders. Each partition's cursors come from the same
// replica as its records.
func (m *Manifest) salvageCursors(ctx context.Context, a *client.Admin, t *client.TopicDescription) ([]client.SubscriptionState, error) {
	told := make(map[protocol.BrokerID][]client.SubscriptionState)
	sources := make(map[protocol.Partition]protocol.BrokerID)
	var out []client.SubscriptionState
	for i := range m.Partitions {
		p := &m.Partitions[i]
		from := source(p, &t.Partitions[p.Partition])
		sources[p.Partition] = from
		if _, asked := told[from]; !asked {
			all, err := a.ReplicaSubscriptions(ctx, t.Name, from)
			if err != nil && !lasting(err) {
				return nil, err
			}
			m.CursorsLost = m.CursorsLost || err != nil
			told[from] = all
		}
		for _, s := range told[from] {
			if s.Partition == p.Partition {
				out = append(out, s)
			}
		}
	}
	return out, m.planQueues(ctx, a, t.Name, out, sources)
}

// source returns the broker whose replica of a partition is exported: the leader, or else the most complete replica.
func source(p *Partition, d *client.PartitionDescription) protocol.BrokerID {
	if p.Salvaged != nil {
		return p.Salvaged.Broker
	}
	var newest client.ReplicaState // A deposed leader may still claim to lead.
	for i := range d.States {
		s := &d.States[i]
		newer := s.Epoch > newest.Epoch || s.Epoch == newest.Epoch && s.Leading
		if s.Err == nil && newer {
			newest = *s
		}
	}
	if !newest.Leading {
		return 0
	}
	return newest.Broker
}

// addCursors adds the cursors that the export lacks from a backup of its cluster.
func (m *Manifest) addCursors(file string) error {
	var b ClusterBackup
	if err := readSealed(file, clusterFormat, &b); err != nil {
		return fmt.Errorf("cursors: %w", err)
	}
	i := slices.IndexFunc(b.Topics, func(t TopicBackup) bool { return t.ID == m.Topic.ID })
	if i < 0 || b.Cluster != m.Cluster {
		return fmt.Errorf("cursors: %s is a backup of cluster %s and has no topic %s with ID %d from cluster %s",
			file, b.Cluster, m.Topic.Name, m.Topic.ID, m.Cluster)
	}
	known := map[queueKey]int{}
	for n, c := range m.Subscriptions {
		known[queueKey{c.Subscription, c.Partition}] = n
	}
	for _, c := range b.Topics[i].Subscriptions {
		k := queueKey{c.Subscription, c.Partition}
		if n, ok := known[k]; !ok {
			m.Subscriptions = append(m.Subscriptions, c)
		} else if have := &m.Subscriptions[n]; have.Lost {
			have.Offset = c.Offset
		}
	}
	m.addGroups(b.Topics[i].Groups)
	return nil
}

// cursors returns the positions in the copy of the exported subscriptions, by name.
func (in *importer) cursors() map[string]map[protocol.Partition]protocol.Offset {
	all := map[string]map[protocol.Partition]protocol.Offset{}
	for _, c := range in.m.Subscriptions {
		t := in.target(c.Partition)
		if t == nil { // the cursor comes from a backup
			continue
		}
		if all[c.Subscription] == nil {
			all[c.Subscription] = map[protocol.Partition]protocol.Offset{}
		}
		all[c.Subscription][c.Partition] = t.position(c.Offset)
	}
	return all
}

func (in *importer) subscriptions(ctx context.Context) ([]client.SubscriptionState, error) {
	return insist(ctx, func(ctx context.Context) ([]client.SubscriptionState, error) {
		return in.admin.Subscriptions(ctx, in.o.Topic)
	})
}

// placeCursors gives the topic the exported subscriptions. One that fails does not stop the others.
func (in *importer) placeCursors(ctx context.Context) error {
	if !in.o.placesCursors() {
		return nil
	}
	existing, err := in.subscriptions(ctx)
	if err != nil {
		return err
	}
	cursors := in.cursors()
	var failed []error
	for _, name := range slices.Sorted(maps.Keys(cursors)) {
		var placed int
		if q := in.queues[name]; q != nil {
			placed, err = q.restore(ctx, in)
		} else {
			own := slices.DeleteFunc(slices.Clone(existing), func(s client.SubscriptionState) bool { return s.Subscription != name })
			placed, err = in.placeExclusive(ctx, name, cursors[name], own)
		}
		in.result.Cursors += placed
		if err != nil {
			failed = append(failed, fmt.Errorf("subscription %q: %w", name, err))
		}
	}
	if q := in.queues[handledRecords]; q != nil && len(failed) == 0 {
		_, err = q.send(ctx, in)
		return err
	}
	return errors.Join(failed...)
}

// placeExclusive creates the cursors that a subscription lacks, moves those that are behind, and returns their number.
// It also gives the subscription the exported filter, unless it has one.
func (in *importer) placeExclusive(
	ctx context.Context, name string, at map[protocol.Partition]protocol.Offset, existing []client.SubscriptionState,
) (placed int, err error) {
	for _, s := range existing {
		switch t := in.target(s.Partition); {
		case s.Cursor >= at[s.Partition]:
			delete(at, s.Partition)
		case s.Queue != nil || !t.at.Phase.Held():
			return 0, protocol.Errorf(protocol.CodeInvalidRequest,
				"it is in use, and would deliver acknowledged records of partition %d again: delete it first", s.Partition)
		}
	}
	switch {
	case len(at) == 0:
	case len(existing) > 0:
		seek := client.Seek{To: client.AtOffsets(at), Partitions: slices.Collect(maps.Keys(at)), Force: true}
		_, err = in.admin.SeekSubscription(ctx, in.o.Topic, name, seek)
	default:
		err = in.subscribe(ctx, name, at)
	}
	i := slices.IndexFunc(in.m.Subscriptions, func(c Cursor) bool { return c.Subscription == name && c.Filter != "" })
	hasFilter := slices.ContainsFunc(existing, func(s client.SubscriptionState) bool { return s.Filter != "" })
	if err == nil && i >= 0 && !hasFilter {
		err = in.admin.SetSubscriptionFilter(ctx, in.o.Topic, name, in.m.Subscriptions[i].Filter)
	}
	return len(at), err
}

func (in *importer) subscribe(ctx context.Context, name string, at map[protocol.Partition]protocol.Offset) error {
	s, err := in.c.Subscribe(ctx, in.o.Topic, name, client.StartAt(client.AtOffsets(at)))
	if err != nil {
		return err
	}
	return s.Close(ctx)
}
