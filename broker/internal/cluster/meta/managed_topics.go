package meta

import (
	"context"

	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// managedReplicas is the replication factor of a managed topic in a cluster that is large enough.
const managedReplicas = 3

// Staying counts the brokers that are not leaving. Maintenance and failures thus never lower a replication factor.
func (im *Image) Staying() int {
	return xslices.Count(im.brokers, func(b Broker) bool { return b.State != Leaving })
}

// replicasAfter returns the topic's replication factor after the number of brokers has changed. A second broker adds no
// replica, because the topic would then stop with either of them.
func (t *Topic) replicasAfter(from, to int) int {
	switch chosenByOperator := from >= managedReplicas && t.Replicas != managedReplicas; {
	case !t.Managed || chosenByOperator:
		return t.Replicas
	case to >= managedReplicas:
		return managedReplicas
	}
	return min(t.Replicas, max(to, 1))
}

// resizeManaged adapts the managed topics, and those that wait for their default replicas, after a command that may
// have changed [Image.Staying].
func (s *state) resizeManaged(before int) {
	now := s.image.Staying()
	for t := range s.image.byID.Values() {
		c := *t
		c.Replicas = t.replicasAfter(before, now)
		reached := c.reachDefaultReplicas(now)
		if reached || c.Replicas != t.Replicas {
			s.image = s.image.withTopic(&c)
		}
	}
}

// manageTopic makes a topic managed. It never lowers the replication factor.
func (s *state) manageTopic(id protocol.TopicID) result {
	if t, ok := s.image.Topic(id); ok && !t.Managed {
		c := *t
		c.Managed = true
		if s.image.Staying() >= managedReplicas {
			c.Replicas = max(c.Replicas, managedReplicas)
		}
		s.image = s.image.withTopic(&c)
	}
	return s.done(uint64(id), 0)
}

// createManaged creates a topic whose command names no replication factor.
func (s *state) createManaged(r wire.CreateTopic, avoid []protocol.BrokerID) result {
	r.Replicas = uint32(min(max(s.active(0), 1), managedReplicas))
	source, err := s.image.sourceOfManaged(&r)
	if err != nil {
		return refuse(err)
	}
	created := s.createTopic(&r, avoid)
	if created.code != 0 {
		return created
	}
	if t, _ := s.image.Topic(protocol.TopicID(created.a)); t.DeadLettersOf != source {
		c := *t
		c.DeadLettersOf = source
		s.image = s.image.withTopic(&c)
	}
	return s.manageTopic(protocol.TopicID(created.a))
}

// CreateManagedTopic creates a topic whose replication factor follows the size of the cluster.
func (s *Service) CreateManagedTopic(ctx context.Context, r wire.CreateTopic) error {
	_, err := s.createTopic(ctx, r, true)
	return err
}

// ManageTopic lets the replication factor of an existing topic follow the size of the cluster.
func (s *Service) ManageTopic(ctx context.Context, id protocol.TopicID) error {
	_, err := s.change(ctx, &command{manage: &id})
	return err
}
