package meta

import (
	"cmp"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func (s *state) createTopic(r *wire.CreateTopic, avoid []protocol.BrokerID) result {
	if err := topicrules.CheckCreate(r); err != nil {
		return refuse(err)
	}
	if t, ok := s.image.TopicNamed(r.Name); ok {
		if r.RequestID != 0 && t.CreateRequestID == r.RequestID {
			return s.done(uint64(t.ID), 0)
		}
		return refuse(protocol.Errorf(protocol.CodeTopicExists, "topic %q exists already (id %d)", r.Name, t.ID))
	}
	if most, _ := TopicLimits(s.image.Level); s.image.byID.Len() >= most {
		return refuse(protocol.Errorf(protocol.CodeLimitExceeded,
			"the cluster has %d topics, the maximum: delete some", most))
	}
	if err := cmp.Or(s.roomFor(int(r.Partitions)), s.image.roomForSettings(len(r.Config.KafkaSettings))); err != nil {
		return refuse(err)
	}
	replicas := s.initialReplicas(r)
	if err := cmp.Or(s.enough(replicas), s.checkAssigned(r.Assignment)); err != nil {
		return refuse(err)
	}
	t := &Topic{
		ID: s.image.NextTopic, Name: r.Name, Config: topicrules.WithDefaults(r.Config), Replicas: replicas,
		CreateRequestID: r.RequestID,
	}
	t.Partitions = s.place(nil, int(r.Partitions), t.Replicas, avoid, r.Assignment)
	t.reachDefaultReplicas(s.image.Staying())
	s.image = s.image.withTopic(t)
	return s.done(uint64(t.ID), 0)
}

func (s *state) roomFor(partitions int) *protocol.Error {
	_, most := TopicLimits(s.image.Level)
	if s.image.Partitions+partitions <= most {
		return nil
	}
	return protocol.Errorf(protocol.CodeLimitExceeded,
		"the cluster has %d partitions; with %d more it would pass the limit of %d",
		s.image.Partitions, partitions, most)
}

// enough refuses more replicas than there are brokers that may get them.
func (s *state) enough(replicas int) *protocol.Error {
	active := s.active(0)
	if replicas <= active {
		return nil
	}
	return protocol.Errorf(protocol.CodeTooManyReplicas,
		"%d replicas need as many active brokers, but %d of the %d registered are: ask for fewer replicas, start more "+
			"brokers or make drained ones active", replicas, active, len(s.image.brokers))
}

// checkAssigned refuses an assignment that names a broker which may not get replicas.
func (s *state) checkAssigned(a *wire.Assignment) *protocol.Error {
	if a == nil {
		return nil
	}
	for _, id := range slices.Concat(a.Partitions...) {
		if b, ok := s.image.Broker(id); !ok || b.State != Active {
			return protocol.Errorf(protocol.CodeInvalidConfig, "the assignment names broker %d, which is not an active broker of the cluster", id)
		}
	}
	return nil
}

// choose returns the brokers of new partitions.
func (s *state) choose(existing []Partition, partitions, replicas int, avoid []protocol.BrokerID) [][]protocol.BrokerID {
	topic := make(map[protocol.BrokerID]*Load, len(s.image.brokers))
	for _, b := range s.image.brokers {
		topic[b.ID] = &Load{}
	}
	countLoad(topic, existing, 1)
	loads := make([]Load, 0, len(s.image.brokers))
	for _, b := range s.image.brokers {
		if b.State == Active {
			all, own := s.loads[b.ID], topic[b.ID]
			loads = append(loads, Load{
				Broker: b.ID, Zone: b.Zone, Replicas: all.Replicas, Leaders: all.Leaders,
				TopicReplicas: own.Replicas, TopicLeaders: own.Leaders,
			})
		}
	}
	return Place(without(loads, avoid, replicas), partitions, replicas)
}

// place returns existing with partitions more, and counts their load.
func (s *state) place(existing []Partition, partitions, replicas int, avoid []protocol.BrokerID, a *wire.Assignment) []Partition {
	if a == nil {
		a = &wire.Assignment{Partitions: s.choose(existing, partitions, replicas, avoid)}
	}
	added := make([]Partition, 0, partitions)
	for i, brokers := range a.Partitions {
		p := Partition{Shard: s.image.NextShard + uint64(i), Replicas: make([]Replica, len(brokers)), Founders: brokers}
		for k, b := range brokers {
			p.Replicas[k] = Replica{Broker: b, ReplicaID: uint64(b)}
		}
		added = append(added, p)
	}
	countLoad(s.loads, added, 1)
	return append(slices.Clone(existing), added...)
}

// without returns the loads of the brokers that are not avoided. If those are fewer than replicas, it adds the least
// loaded of the others.
func without(loads []Load, avoid []protocol.BrokerID, replicas int) []Load {
	avoided := func(l Load) bool { return slices.Contains(avoid, l.Broker) }
	slices.SortStableFunc(loads, func(a, b Load) int {
		switch {
		case avoided(a) == avoided(b):
			return cmp.Or(cmp.Compare(a.Replicas, b.Replicas), cmp.Compare(a.Broker, b.Broker))
		case avoided(b):
			return -1
		}
		return 1
	})
	if first := slices.IndexFunc(loads, avoided); first >= 0 {
		return loads[:max(first, replicas)]
	}
	return loads
}

func (s *state) deleteTopic(r *removeTopic) result {
	if err := topicrules.CheckDelete(&r.DeleteTopic); err != nil {
		return refuse(err)
	}
	t, ok := s.image.TopicNamed(r.Name)
	if r.ID != 0 {
		if s.image.Deleted(r.ID) {
			return s.done(uint64(r.ID), 0)
		}
		t, ok = s.image.Topic(r.ID)
		if ok && r.Name != "" && t.Name != r.Name {
			return refuse(protocol.Errorf(protocol.CodeTopicNotFound,
				"topic id %d is named %q, not %q: nothing was deleted", r.ID, t.Name, r.Name))
		}
	}
	if !ok {
		if r.ID != 0 {
			return refuse(protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic with id %d", r.ID))
		}
		return refuse(noTopic(r.Name))
	}
	s.removeWithDeadLetters(t)
	return s.done(uint64(t.ID), 0)
}

func (s *state) alterTopic(r *alterTopic, avoid []protocol.BrokerID) result {
	if err := topicrules.CheckAlter(&r.AlterTopic); err != nil {
		return refuse(err)
	}
	t, ok := s.image.TopicNamed(r.Name)
	if !ok {
		return refuse(noTopic(r.Name))
	}
	config, err := topicrules.Alter(t.Config, &r.AlterTopic)
	if err = cmp.Or(err, s.image.roomForSettings(len(config.KafkaSettings)-len(t.Config.KafkaSettings))); err != nil {
		return refuse(err)
	}
	c := *t
	c.Config = config
	if r.Replicas != nil {
		c.Replicas, c.Config.DefaultReplicas = int(*r.Replicas), false
		if err := s.enough(c.Replicas); err != nil {
			return refuse(err)
		}
	}
	if r.Partitions != nil {
		if err := s.grow(&c, int(*r.Partitions), avoid, r.Assignment); err != nil {
			return refuse(err)
		}
	}
	unpinned := r.Replicas != nil && c.unpin()
	resized := c.Replicas != t.Replicas || len(c.Partitions) != len(t.Partitions)
	if unpinned || resized || c.Config != t.Config {
		s.image = s.image.withTopic(&c)
	}
	return s.done(uint64(t.ID), 0)
}

// grow gives t, a copy that is not yet in the image, as many partitions as are wanted.
func (s *state) grow(t *Topic, partitions int, avoid []protocol.BrokerID, a *wire.Assignment) *protocol.Error {
	add := partitions - len(t.Partitions)
	if add == 0 {
		return nil
	}
	if err := topicrules.CheckResize(t.Name, t.Config, len(t.Partitions), partitions); err != nil {
		return err
	}
	if err := s.image.checkOrderedQueues(t); err != nil && s.image.Level >= LevelRelease05 {
		return err
	}
	if err := s.roomFor(add); err != nil {
		return err
	}
	if err := cmp.Or(s.enough(t.Replicas), topicrules.CheckAssignment(a, add, t.Replicas), s.checkAssigned(a)); err != nil {
		return err
	}
	t.Partitions = s.place(t.Partitions, add, t.Replicas, avoid, a)
	return nil
}

func noTopic(name string) *protocol.Error {
	return protocol.Errorf(protocol.CodeTopicNotFound, "there is no topic %q", name)
}
