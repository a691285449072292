package fault

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/bench/testbed"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// Unmoved returns an error while a replica moves.
func Unmoved(ctx context.Context, admin *client.Admin) error {
	moves, err := admin.Moves(ctx)
	if err == nil && len(moves) > 0 {
		err = fmt.Errorf("%d moves are under way: %+v", len(moves), moves[0])
	}
	return err
}

// Settled returns an error while a replica moves, or until each broker has as many as the others, but for one.
func Settled(ctx context.Context, admin *client.Admin, brokers []localcluster.Broker) error {
	if err := Unmoved(ctx, admin); err != nil {
		return err
	}
	topics, err := admin.ListTopics(ctx)
	if err != nil {
		return err
	}
	return spreadOver(topics, brokers)
}

// spreadOver returns an error unless the replicas of all topics are spread evenly over the brokers and on no other one.
func spreadOver(topics []client.Topic, brokers []localcluster.Broker) error {
	counts := map[protocol.BrokerID]int{}
	for _, b := range brokers {
		counts[protocol.BrokerID(b.ID)] = 0
	}
	for _, t := range topics {
		for _, p := range t.Partitions {
			for _, b := range p.Replicas {
				if _, known := counts[b]; !known {
					return fmt.Errorf("partition %d of topic %s has a replica on broker %d, which is gone", p.Partition, t.Name, b)
				}
				counts[b]++
			}
		}
	}
	if n := slices.Collect(maps.Values(counts)); slices.Max(n)-slices.Min(n) > 1 {
		return fmt.Errorf("replicas by broker: %v", counts)
	}
	return nil
}

// LedBy returns how many partitions have a majority of their replicas on some brokers: those can lead them without the others, and nobody
// can without them.
func LedBy(topics []client.Topic, brokers ...int) (n int64) {
	for _, t := range topics {
		for _, p := range t.Partitions {
			there := xslices.Count(p.Replicas, func(b protocol.BrokerID) bool { return slices.Contains(brokers, int(b)) })
			if there > len(p.Replicas)/2 {
				n++
			}
		}
	}
	return n
}

// Topics asks a cluster for its topics.
func Topics(ctx context.Context, c *localcluster.Cluster) ([]client.Topic, error) {
	cl, err := testbed.Connect(ctx, c.Context(), Prefix+"placement")
	if err != nil {
		return nil, err
	}
	defer func() { _ = cl.Close(ctx) }() // it has only asked
	return cl.Admin().ListTopics(ctx)
}

// Place is where a replica is, or was.
type Place struct {
	Broker    protocol.BrokerID
	Partition protocol.Partition
}

// CreateTopic makes a topic and waits until every broker knows it: clients begin at any of them.
func CreateTopic(ctx context.Context, admin *client.Admin, name string, spec client.TopicSpec) error {
	if _, err := admin.CreateTopic(ctx, name, spec); err != nil {
		return err
	}
	return Await(ctx, func() error {
		d, err := admin.DescribeTopic(ctx, name)
		if err == nil {
			err = payload.AllAnswer(d)
		}
		if err != nil {
			return fmt.Errorf("topic %s: %w", name, err)
		}
		return nil
	})
}

// CatchUp follows the replicas of a topic, from the first description on in which all of them answer.
type CatchUp struct{ then *client.TopicDescription }

// Behind returns an error if a replica does not answer, or holds less than its partition held then.
func (c *CatchUp) Behind(d *client.TopicDescription) error {
	if err := payload.AllAnswer(d); err != nil {
		return err
	}
	c.then = cmp.Or(c.then, d)
	for i, p := range d.Partitions {
		for _, s := range p.States {
			if want := c.then.Partitions[i].Next; s.Next < want {
				return fmt.Errorf("partition %d: broker %d holds %d of %d messages", p.Partition, s.Broker, s.Next, want)
			}
		}
	}
	return nil
}
