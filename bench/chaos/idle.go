package chaos

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/payload"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/localcluster"
	"github.com/trunkline/trunkline/protocol"
)

const (
	idleTopic       = "idle" // with as many replicas as the load's topic
	movedTopic      = "idle-moved"
	idlePartitions  = 3
	movedPartitions = 6 // with one replica each: a third of them moves to the broker that was drained when they were made
	idleRecords     = 50
	idleSize        = 1 << 10
	// idleLimit is how long after a fault an idle partition may be without a leader. Brokers have to start meanwhile.
	idleLimit = 20 * time.Second
)

// idle are topics that are written once and then left alone while faults come and go. Nothing but their leaders' answers is believed: a
// partition leads when a reader that its leader serves has given back everything. Reading adds nothing to the log, and that matters: the next
// entry would make durable what a membership change left behind in memory only.
//
// Topics are added by one goroutine while nobody reads.
type idle struct {
	admin  *client.Client
	topics []*payload.Topic
	moves  bool // the run has movedTopic, except during faults that need a second copy of every partition
}

// begin fills the idle topics before anything else is in the cluster.
func (i *idle) begin(ctx context.Context, admin *client.Client, o *Options, brokers []localcluster.Broker) error {
	i.admin = admin
	neverThere := len(o.Rows) > 0 && len(having(o.Rows, fault.NeedsCopies)) == len(o.Rows)
	i.moves = len(having(o.Rows, fault.LosesDisk)) == 0 && !neverThere
	if err := i.keepOnlyCopies(ctx, true, brokers); err != nil {
		return err
	}
	return i.add(ctx, idleTopic, idlePartitions, o.Replicas)
}

// keepOnlyCopies makes or deletes movedTopic, whose partitions have one replica. A broker refuses to replace a damaged journal that holds
// an only copy.
func (i *idle) keepOnlyCopies(ctx context.Context, wanted bool, brokers []localcluster.Broker) error {
	ctx, cancel := context.WithTimeout(ctx, fault.RecoverLimit)
	defer cancel()
	switch there := slices.ContainsFunc(i.topics, func(s *payload.Topic) bool { return s.Name == movedTopic }); {
	case there && !wanted:
		return i.Remove(ctx, movedTopic)
	case !there && wanted && i.moves:
		return i.AddMoved(ctx, movedTopic, movedPartitions, 1, brokers)
	}
	return nil
}

func (i *idle) add(ctx context.Context, name string, partitions, replicas int) error {
	s := payload.Topic{Name: name, Partitions: partitions, Replicas: replicas, Records: idleRecords, Size: idleSize}
	if err := s.Fill(ctx, i.admin); err != nil {
		return fmt.Errorf("topic %s: %w", s.Name, err)
	}
	i.topics = append(i.topics, &s)
	return nil
}

// Remove deletes a topic, and forgets it.
func (i *idle) Remove(ctx context.Context, name string) error {
	i.topics = slices.DeleteFunc(i.topics, func(s *payload.Topic) bool { return s.Name == name })
	return i.admin.Admin().DeleteTopic(ctx, name)
}

// AddMoved makes a topic without the last broker and waits until that one has got its share of the replicas. For those partitions the last
// thing in the Raft log is the removal of a replica.
func (i *idle) AddMoved(ctx context.Context, name string, partitions, replicas int, brokers []localcluster.Broker) error {
	last := protocol.BrokerID(brokers[len(brokers)-1].ID)
	if err := i.admin.Admin().SetBrokerState(ctx, last, protocol.BrokerDrained); err != nil {
		return err
	}
	if err := i.add(ctx, name, partitions, replicas); err != nil {
		return err
	}
	if err := i.admin.Admin().SetBrokerState(ctx, last, protocol.BrokerActive); err != nil {
		return err
	}
	return fault.Await(ctx, func() error {
		if err := fault.Settled(ctx, i.admin.Admin(), brokers); err != nil {
			return err
		}
		d, err := i.admin.Admin().DescribeTopic(ctx, name)
		if err == nil && !slices.ContainsFunc(d.Partitions, func(p client.PartitionDescription) bool { return slices.Contains(p.Replicas, last) }) {
			err = fmt.Errorf("no replica of topic %s moved to broker %d", name, last)
		}
		return err
	})
}

// read reads back from their leaders the topics that have at least so many replicas. An error names each partition that does not answer, or
// not with what was stored.
func (i *idle) read(ctx context.Context, replicas int) error {
	return fault.Each(i.topics, func(s *payload.Topic) error {
		if s.Replicas < replicas {
			return nil
		}
		return s.Read(ctx, i.admin)
	})
}

// Leads waits until the topics that have at least so many replicas have given back what they hold, for idleLimit from ready on.
func (i *idle) Leads(ctx context.Context, ready time.Time, replicas int) (time.Duration, error) {
	ctx, cancel := context.WithDeadline(ctx, ready.Add(idleLimit))
	defer cancel()
	if err := i.read(ctx, replicas); err != nil {
		return 0, fmt.Errorf("idle partitions, %v after their brokers were ready: %w", time.Since(ready).Round(time.Millisecond), err)
	}
	return time.Since(ready), nil
}

// end is the last word: every partition takes one more record, gives back everything, and has it on every replica. It returns how many
// records that were.
func (i *idle) end(ctx context.Context) (records int, err error) {
	ctx, cancel := context.WithTimeout(ctx, idleLimit)
	defer cancel()
	for _, s := range i.topics {
		if err := s.Extend(ctx, i.admin); err != nil {
			return 0, fmt.Errorf("an idle partition of topic %s takes nothing: %w", s.Name, err)
		}
		records += s.Partitions * s.Records
	}
	if err := i.read(ctx, 1); err != nil {
		return 0, err
	}
	for _, s := range i.topics {
		if err := fault.Await(ctx, func() error { return s.Equal(ctx, i.admin) }); err != nil {
			return 0, err
		}
	}
	return records, nil
}
