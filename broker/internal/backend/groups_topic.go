package backend

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/broker/internal/group"
	"github.com/trunkline/trunkline/internal/grouprecord"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	groupsReplicas = 3
	// groupsStartTimeout bounds the wait for the creation of the groups topic and for its first leaders.
	groupsStartTimeout = 5 * time.Second
)

func (b *Backend) newGroups() *group.Coordinator {
	return group.New(group.Config{
		Now: b.cfg.Now, Log: b.cfg.Log,
		Partition: func(p protocol.Partition) (group.Partition, bool) {
			if t := b.cfg.groupsTopic(); t != nil {
				return b.cfg.Partitions.Partition(protocol.TopicPartition{Topic: t.ID, Partition: p})
			}
			return nil, false
		},
		TopicName: func(id protocol.TopicID) string {
			if t, known := b.cfg.Meta.Topic(id); known || b.cfg.Meta.Deleted(id) {
				return t.Name
			}
			return placeholderName(id)
		},
	})
}

// groupsTopic returns the groups topic, or nil.
func (b *Cluster) groupsTopic() *wire.TopicInfo {
	if t := FindTopic(b.Meta.Metadata().Topics, protocol.GroupsTopic); t != nil && access.IsGroupsTopic(t) {
		return t
	}
	return nil
}

// checkGroupsTopicChange refuses requests that create, delete or alter the groups topic, except for its replicas.
func (b *Backend) checkGroupsTopicChange(req *wire.Request) error {
	var refused bool
	switch {
	case req.CreateTopic != nil:
		refused = req.CreateTopic.Name == protocol.GroupsTopic && (req.CreateTopic.Config.Compacted || b.reservesGroupsName())
	case req.DeleteTopic != nil:
		t := b.cfg.groupsTopic()
		refused = t != nil && (req.DeleteTopic.ID == t.ID || req.DeleteTopic.Name == t.Name)
	case req.AlterTopic != nil:
		r := req.AlterTopic
		refused = r.Name == protocol.GroupsTopic && b.cfg.groupsTopic() != nil && *r != wire.AlterTopic{Name: r.Name, Replicas: r.Replicas}
	}
	if refused {
		return protocol.Errorf(protocol.CodeForbidden,
			"the brokers keep consumer groups in the topic %s; only its number of replicas can be changed", protocol.GroupsTopic)
	}
	return nil
}

// reservesGroupsName reports whether no ordinary topic may be created with the name of the groups topic. A cluster
// without a Kafka listener allows that, as earlier releases did, and one that has such a topic answers as for any other.
func (b *Backend) reservesGroupsName() bool {
	m := b.cfg.Meta.Metadata()
	if t := FindTopic(m.Topics, protocol.GroupsTopic); t != nil {
		return access.IsGroupsTopic(t)
	}
	return slices.ContainsFunc(m.Brokers, func(broker wire.BrokerInfo) bool { return broker.Kafka != "" })
}

// wantedGroupsReplicas counts brokers that are down, but not those that may not receive replicas.
func (b *Backend) wantedGroupsReplicas() (n uint32) {
	for _, broker := range b.cfg.Meta.Metadata().Brokers {
		if broker.State != protocol.BrokerDrained && broker.State != protocol.BrokerLeaving {
			n++
		}
	}
	return min(n, groupsReplicas)
}

// createGroupsTopic returns the groups topic, which it creates unless another client or broker has done so.
func (b *Backend) createGroupsTopic(ctx context.Context) (*wire.TopicInfo, error) {
	err := b.cfg.Meta.Sync(ctx)
	if err == nil && FindTopic(b.cfg.Meta.Metadata().Topics, protocol.GroupsTopic) == nil {
		_, err = b.cfg.Meta.CreateTopic(ctx, wire.CreateTopic{
			Name: protocol.GroupsTopic, Partitions: grouprecord.Partitions, Replicas: b.wantedGroupsReplicas(),
			Config: wire.TopicConfig{Compacted: true},
		})
	}
	if errors.Is(err, protocol.ErrTopicExists) {
		err = b.cfg.Meta.Sync(ctx)
	}
	switch t := b.cfg.groupsTopic(); {
	case t != nil:
		return t, nil
	case err != nil:
		return nil, protocol.Errorf(protocol.CodeUnavailable, "the topic %s cannot be created: %s", protocol.GroupsTopic, AsError(err).Message)
	}
	return nil, protocol.Errorf(protocol.CodeTopicExists,
		"consumer groups need the name %s, but an ordinary topic has it: export that topic if you need it, and delete it", protocol.GroupsTopic)
}

// replicateGroups gives the groups topic more replicas when more brokers become active, for example because it was
// created while a broker was drained. It does not react to an operator who lowers the number.
func (b *Backend) replicateGroups(ctx context.Context) {
	var handled uint32
	for {
		changed := b.cfg.Meta.Changed()
		want, t := b.wantedGroupsReplicas(), b.cfg.groupsTopic()
		if t != nil && want > handled && want > t.Replicas {
			if _, err := b.cfg.Meta.AlterTopic(ctx, wire.AlterTopic{Name: t.Name, Replicas: &want}); err != nil {
				if !wait.For(ctx, time.Second) {
					return
				}
				continue
			}
		}
		if t != nil {
			handled = want
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// FindCoordinator returns the broker that coordinates a group. It creates the groups topic if there is none yet, and
// waits briefly for an election.
func (p *Principal) FindCoordinator(ctx context.Context, name string) (_ wire.BrokerInfo, err error) {
	defer p.auditGroupRefusal("find_coordinator", name, &err)
	if _, err := p.groupUser(name); err != nil && !(isRefusal(err) && p.who.Load().Rights.Observes()) {
		return wire.BrokerInfo{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, groupsStartTimeout)
	defer cancel()
	t := p.b.cfg.groupsTopic()
	if t == nil {
		if t, err = p.b.createGroupsTopic(ctx); err != nil {
			return wire.BrokerInfo{}, err
		}
	}
	tp := protocol.TopicPartition{Topic: t.ID, Partition: grouprecord.PartitionOf(name)}
	hold := MaxLeaderHold
	if leader, _ := p.b.cfg.Leaders.Leader(tp); leader == 0 { // the topic is new
		hold = groupsStartTimeout
	}
	p.b.awaitLeaders(ctx, hold, tp)
	leader, _ := p.b.cfg.Leaders.Leader(tp)
	for _, b := range p.b.MetadataView().Current().Brokers {
		if b.ID == leader && b.Alive {
			return b, nil
		}
	}
	return wire.BrokerInfo{}, protocol.Errorf(protocol.CodeUnavailable, "the group's partition of %s has no leader now", t.Name)
}
