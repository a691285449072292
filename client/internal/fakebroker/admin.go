package fakebroker

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// request answers a request stream.
func (s *session) request(ctx context.Context, st netStream, body []byte) error {
	var req wire.Request
	if err := req.Decode(body); err != nil {
		return err
	}
	c := s.n.c
	c.mu.Lock()
	m := c.managers[s.n.id]
	c.mu.Unlock()
	resp := &wire.Response{}
	var err error
	switch {
	case req.CommitTransaction != nil:
		if resp.CommitTransaction, err = s.commitTransaction(ctx, req.CommitTransaction); errors.Is(err, errBreak) {
			return err
		}
	case req.ListTransactions != nil:
		resp.ListTransactions, err = c.listTransactions(ctx)
	case req.AbortTransaction != nil:
		resp.AbortTransaction, err = &wire.TransactionOK{}, c.transactionCoordinator().Abort(ctx, req.AbortTransaction.ID)
	case req.ListSessions != nil: // no MQTT client can connect to a fake cluster
		resp.ListSessions = &wire.Sessions{}
	case req.ListGroupOffsets != nil: // nor can a Kafka client
		resp.ListGroupOffsets = &wire.GroupOffsets{}
	case req.DescribeSession != nil:
		err = protocol.Errorf(protocol.CodeNotFound, "there is no session %q", req.DescribeSession.ID)
	case req.DeleteSession != nil:
		err = protocol.Errorf(protocol.CodeNotFound, "there is no session %q", req.DeleteSession.ID)
	case req.WakeKeys != nil:
		resp.WakeKeys, err = m.queues.Wake(ctx, req.WakeKeys)
	case req.ManageMessages != nil:
		resp.ManageMessages, err = s.manageMessages(ctx, m, req.ManageMessages)
	case req.AlterSubscription != nil:
		resp.AlterSubscription = s.alterSubscription(ctx, m, req.AlterSubscription)
	case req.SubscriptionPolicy != nil:
		resp.SubscriptionPolicy, err = s.subscriptionPolicy(ctx, m, req.SubscriptionPolicy)
	case req.ExportQueue != nil:
		resp.ExportQueue, err = s.exportQueue(req.ExportQueue)
	case req.ImportLog != nil:
		resp.ImportLog, err = s.importLog(ctx, req.ImportLog)
	case req.ImportQueue != nil:
		resp.ImportQueue, err = s.importQueue(ctx, m, req.ImportQueue)
	case req.ListParked != nil:
		resp.ListParked, err = s.parked(m, req.ListParked)
	case req.Responders != nil:
		var first replica
		if first, err = s.leaderReplica(protocol.TopicPartition{Topic: req.Responders.Topic}); err == nil {
			resp.Responders, err = m.responders.Answer(req.Responders.Topic, first)
		}
	case req.Subscriptions != nil:
		resp.Subscriptions = s.subscriptions(m, req.Subscriptions.Topic)
	case req.ListTopicStats != nil:
		resp.ListTopicStats = s.topicStats(m, req.ListTopicStats)
	default:
		c.mu.Lock()
		resp, err = s.answer(&req)
		c.mu.Unlock()
	}
	if err != nil {
		e := wire.ErrorFrom(err)
		resp = &wire.Response{Error: &e}
	}
	_, err = st.Write(wire.AppendFrame(nil, protocol.KindResponse, resp))
	return err
}

// answer carries out a request that does not involve the managers. The caller holds Cluster.mu.
func (s *session) answer(req *wire.Request) (*wire.Response, error) {
	c := s.n.c
	switch {
	case req.Metadata != nil:
		if req.Metadata.Named {
			return &wire.Response{Metadata: c.some(s.n, req.Metadata.Topics)}, nil
		}
		return &wire.Response{Metadata: c.image(s.n)}, nil
	case req.InitProducer != nil:
		if err := topicrules.CheckName("producer", req.InitProducer.Name); err != nil {
			return nil, err
		}
		p, ok := c.producers[req.InitProducer.Name]
		if !ok {
			c.nextID++
			p = &wire.InitProducerOK{Producer: c.nextID | protocol.NamedProducerBit}
			c.producers[req.InitProducer.Name] = p
		}
		p.Epoch++
		return &wire.Response{InitProducer: &wire.InitProducerOK{Producer: p.Producer, Epoch: p.Epoch}}, nil
	case req.CreateTopic != nil:
		return s.createTopic(req.CreateTopic)
	case req.DeleteTopic != nil:
		if err := topicrules.CheckDelete(req.DeleteTopic); err != nil {
			return nil, err
		}
		t, ok := c.topics[req.DeleteTopic.Name]
		if !ok || (req.DeleteTopic.ID != 0 && req.DeleteTopic.ID != t.id) {
			return nil, protocol.Errorf(protocol.CodeTopicNotFound, "no topic %q", req.DeleteTopic.Name)
		}
		c.deleteTopic(t.name)
		return &wire.Response{DeleteTopic: &wire.DeleteTopicOK{ID: t.id}}, nil
	case req.AlterTopic != nil:
		return s.alterTopic(req.AlterTopic)
	case req.SetBrokerState != nil:
		return s.setState(req.SetBrokerState)
	case req.ListMoves != nil:
		return &wire.Response{ListMoves: s.moves()}, nil
	case req.ClusterPlan != nil:
		return &wire.Response{ClusterPlan: s.plan()}, nil
	case req.RaiseLevel != nil && req.RaiseLevel.Level > levelNewest:
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "the highest level is %d", levelNewest)
	case req.RaiseLevel != nil:
		c.level = max(c.level, req.RaiseLevel.Level)
		return &wire.Response{RaiseLevel: &wire.RaiseLevelOK{Level: c.level}}, nil
	case req.PartitionState != nil:
		return &wire.Response{PartitionState: s.states(req.PartitionState.Topic)}, nil
	case req.ClusterStatus != nil:
		return &wire.Response{ClusterStatus: &wire.ClusterStatus{
			Broker: s.n.id, Cluster: "fake", MetadataVersion: c.version,
			Level: c.level, Lowest: levelSafeguards, Highest: levelNewest,
		}}, nil
	case req.ListProducers != nil:
		return &wire.Response{ListProducers: c.producerNames(req.ListProducers.After)}, nil
	case req.DeleteProducer != nil:
		if _, ok := c.producers[req.DeleteProducer.Name]; !ok {
			return nil, protocol.Errorf(protocol.CodeNotFound, "there is no producer %q", req.DeleteProducer.Name)
		}
		delete(c.producers, req.DeleteProducer.Name)
		return &wire.Response{DeleteProducer: &wire.DeleteProducerOK{}}, nil
	}
	return s.answerAccess(req)
}

func (s *session) createTopic(m *wire.CreateTopic) (*wire.Response, error) {
	c := s.n.c
	if protocol.InternalTopic(m.Name, m.Config.Compacted) {
		return nil, protocol.Errorf(protocol.CodeForbidden, "only brokers create the topic %s", m.Name)
	}
	if err := c.checkRole(protocol.RoleManage, m.Name, ""); err != nil {
		return nil, err
	}
	if err := topicrules.CheckCreate(m); err != nil {
		return nil, err
	}
	topicrules.ChooseDefaults(m, c.level >= levelNewest)
	m.Config.DefaultReplicas = m.Config.DefaultReplicas && m.Replicas < 3
	t, ok := c.topics[m.Name]
	if ok && c.requests[m.RequestID] != m.Name {
		return nil, protocol.Errorf(protocol.CodeTopicExists, "topic %q exists", m.Name)
	}
	if !ok {
		c.requests[m.RequestID] = m.Name
		t = c.createTopic(m.Name, int(m.Partitions))
		t.replicas = m.Replicas
		t.configure(m.Config)
		c.publish()
	}
	return &wire.Response{CreateTopic: c.info(t, []protocol.BrokerID{s.n.id})}, nil
}

func (s *session) alterTopic(m *wire.AlterTopic) (*wire.Response, error) {
	c := s.n.c
	if err := topicrules.CheckAlter(m); err != nil {
		return nil, err
	}
	t, ok := c.topics[m.Name]
	if !ok {
		return nil, protocol.Errorf(protocol.CodeTopicNotFound, "no topic %q", m.Name)
	}
	before := len(t.parts)
	config, err := topicrules.Alter(t.config, m)
	if err == nil && m.Partitions != nil {
		err = cmp.Or(topicrules.CheckResize(t.name, config, before, int(*m.Partitions)), t.checkGrowable(int(*m.Partitions)))
	}
	if err == nil && config.Compacted != t.config.Compacted {
		err = protocol.Errorf(protocol.CodeUnsupported, "the fake cluster cannot turn compaction on or off")
	}
	if err != nil {
		return nil, err
	}
	config.DefaultReplicas = config.DefaultReplicas && m.Replicas == nil
	t.configure(config)
	if m.Replicas != nil {
		t.replicas = *m.Replicas
	}
	if m.Partitions != nil {
		c.grow(t, int(*m.Partitions))
		t.configure(config)
		t.extendSubscriptions(before)
	}
	c.publish()
	return &wire.Response{AlterTopic: c.info(t, []protocol.BrokerID{s.n.id})}, nil
}

func (s *session) setState(m *wire.SetBrokerState) (*wire.Response, error) {
	c := s.n.c
	if !m.State.Known() {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "there is no state %d", m.State)
	}
	if c.nodes[m.Broker] == nil {
		return nil, protocol.Errorf(protocol.CodeNotFound, "there is no broker %d", m.Broker)
	}
	c.states[m.Broker] = m.State
	c.publish()
	return &wire.Response{SetBrokerState: &wire.SetBrokerStateOK{}}, nil
}

// moves returns a move of the metadata for each broker that is leaving.
func (s *session) moves() *wire.Moves {
	out := &wire.Moves{}
	for _, id := range slices.Sorted(maps.Keys(s.n.c.states)) {
		if s.n.c.states[id] == protocol.BrokerLeaving {
			out.Moves = append(out.Moves, wire.Move{Shard: 1, ID: uint64(id), Remove: id})
		}
	}
	return out
}

// plan reports each move as if broker 1 led everything, and announces one more step.
func (s *session) plan() *wire.ClusterPlan {
	out := &wire.ClusterPlan{Broker: s.n.id, MetadataLeader: 1, MetadataVersion: s.n.c.version}
	for _, m := range s.moves().Moves {
		p := wire.MoveProgress{Move: m, Leads: s.n.id == 1}
		if p.Leads {
			p.Step, p.Last, p.Match, p.SinceMillis = "promote", 100, 70, 5000
		}
		out.Moves = append(out.Moves, p)
		out.Next = append(out.Next, wire.PlannedStep{Action: "retire", Broker: s.n.id, Reason: "it has left"})
	}
	return out
}

func (s *session) states(id protocol.TopicID) *wire.PartitionStates {
	out := &wire.PartitionStates{Broker: s.n.id}
	for _, p := range s.n.c.topic(id).parts {
		out.Partitions = append(out.Partitions, wire.PartitionState{
			Partition: p.tp.Partition, Leader: p.leader, Epoch: p.st.Epoch,
			Leading: p.leader == s.n.id, Start: p.start(), Next: p.st.Next, Keys: p.st.Keys.Keys, KeyBytes: p.st.Keys.Bytes,
			Skipped: wire.NewSkipped(p.st.Gaps()),
		})
		if p.st.Held() {
			out.Partitions[len(out.Partitions)-1].Hold = p.st.ImportPhase()
		}
	}
	return out
}

// producerNames returns the names after one, all at once.
func (c *Cluster) producerNames(after string) *wire.Producers {
	out := &wire.Producers{}
	for _, name := range slices.Sorted(maps.Keys(c.producers)) {
		if p := c.producers[name]; name > after {
			out.Producers = append(out.Producers, wire.NamedProducer{Name: name, Producer: p.Producer, Epoch: p.Epoch})
		}
	}
	return out
}
