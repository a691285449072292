package meta

import (
	"cmp"
	"context"

	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// This file has the changes that a Service makes. Each is validated as far as the request alone allows, and retried
// until it is applied or ctx ends. It is executed once, and is visible in Image when the call returns.

// CreateTopic creates a topic. A repeat with the same RequestID returns the topic that the first one created.
func (s *Service) CreateTopic(ctx context.Context, r wire.CreateTopic) (*Topic, error) {
	return s.createTopic(ctx, r, false)
}

func (s *Service) createTopic(ctx context.Context, r wire.CreateTopic, managed bool) (*Topic, error) {
	if err := topicrules.CheckCreate(&r); err != nil {
		return nil, err
	}
	if err := s.chooseDefaults(&r); err != nil {
		return nil, err
	}
	if r.RequestID == 0 {
		r.RequestID = randomID()
	}
	c := &command{create: &r, avoid: s.avoid()}
	if err := s.machine.checkCapacity(c, r.Name, int(r.Partitions), s.cfg.Capacity); err != nil && !protocol.InternalTopic(r.Name, r.Config.Compacted) {
		return nil, err
	}
	if managed {
		r.Replicas = 0
	}
	res, err := s.change(ctx, c)
	if err != nil {
		return nil, err
	}
	if t, ok := s.Image().Topic(protocol.TopicID(res.a)); ok {
		return t, nil
	}
	return nil, protocol.Errorf(protocol.CodeTopicNotFound,
		"topic %q was created (id %d) and has been deleted since", r.Name, res.a)
}

// ValidateTopic returns the settings that a topic would have after a request to create or alter it, or why the request
// would be refused now. It changes nothing.
func (s *Service) ValidateTopic(req *wire.Request) (wire.TopicConfig, error) {
	c := &command{}
	if req.CreateTopic != nil {
		c.create = new(*req.CreateTopic)
		if err := s.chooseDefaults(c.create); err != nil {
			return wire.TopicConfig{}, err
		}
	}
	if req.AlterTopic != nil {
		c.alter = &alterTopic{AlterTopic: *req.AlterTopic}
	}
	im := s.Image()
	if req.AlterTopic != nil {
		if err := cmp.Or(im.checkCompactable(req.AlterTopic), im.checkGrowable(req.AlterTopic)); err != nil {
			return wire.TopicConfig{}, err
		}
	}
	trial := s.machine.trial()
	res := trial.apply(c)
	if err := res.err(); err != nil {
		return wire.TopicConfig{}, err
	}
	t, _ := trial.image.Topic(protocol.TopicID(res.a))
	return t.Config, nil
}

// avoid returns the brokers on which nothing new should be placed.
func (s *Service) avoid() (all []protocol.BrokerID) {
	if s.cfg.Avoid == nil {
		return nil
	}
	for _, b := range s.Image().Brokers() {
		if s.cfg.Avoid(b.ID) {
			all = append(all, b.ID)
		}
	}
	return all
}

// AlterTopic changes a topic's configuration or adds partitions.
func (s *Service) AlterTopic(ctx context.Context, r wire.AlterTopic) (*Topic, error) {
	if err := topicrules.CheckAlter(&r); err != nil {
		return nil, err
	}
	c := &command{alter: &alterTopic{request: randomID(), AlterTopic: r}, avoid: s.avoid()}
	if err := s.machine.checkCapacity(c, r.Name, int(*cmp.Or(r.Partitions, new(uint32))), s.cfg.Capacity); err != nil {
		return nil, err
	}
	if r.LogCompaction != nil || r.KafkaSettings != "" {
		if err := s.Sync(ctx); err != nil { // a subscription may just have been made through another broker
			return nil, err
		}
		if err := s.Image().checkCompactable(&r); err != nil {
			return nil, err
		}
	}
	if r.Partitions != nil {
		if err := s.prepareGrowth(ctx, &r); err != nil {
			return nil, err
		}
	}
	res, err := s.change(ctx, c)
	if err != nil {
		return nil, err
	}
	if t, ok := s.Image().Topic(protocol.TopicID(res.a)); ok {
		return t, nil
	}
	return nil, protocol.Errorf(protocol.CodeTopicNotFound, "topic %q was changed and has been deleted since", r.Name)
}

// RegisterBroker announces a broker, its addresses and its zone. It is refused for good (CodeInvalidConfig) when the
// broker was retired or is registered with another data directory.
func (s *Service) RegisterBroker(ctx context.Context, b Broker) error {
	if err := checkBroker(&b); err != nil {
		return err
	}
	_, err := s.change(ctx, &command{broker: &b})
	return err
}

// SetBrokerState makes a broker active, drained or leaving. A from of 0 matches any state. Leaving is refused
// (CodeTooManyReplicas) if too few active brokers would remain. Active cancels it, until the broker has lost its
// replica of the metadata.
func (s *Service) SetBrokerState(ctx context.Context, id protocol.BrokerID, from, to BrokerState) error {
	r := &setState{request: randomID(), broker: id, from: from, to: to}
	if err := checkState(r); err != nil {
		return err
	}
	_, err := s.change(ctx, &command{state: r})
	return err
}

// RetireBroker removes a broker that is leaving and holds no replica any more. Its ID is refused from then on.
func (s *Service) RetireBroker(ctx context.Context, id protocol.BrokerID) error {
	_, err := s.change(ctx, &command{retire: &retireBroker{broker: id}})
	return err
}

// BeginMove begins a move and returns its ID. It is refused (CodeInvalidRequest) when the partition has a move already
// or is no longer on the brokers that the decision was made for.
func (s *Service) BeginMove(ctx context.Context, m MoveSpec) (id uint64, err error) {
	if err := checkMove(&m); err != nil {
		return 0, err
	}
	res, err := s.change(ctx, &command{begin: &beginMove{request: randomID(), MoveSpec: m}})
	return res.a, err
}

// FinishMove makes the move's outcome the partition's replicas: Raft has added and removed them. It succeeds for a move
// that is gone.
func (s *Service) FinishMove(ctx context.Context, id uint64) error {
	return s.step(ctx, kindFinishMove, id)
}

// UndoMove requests that a move be undone. The shard's leader decides whether that is still possible, and ends the move
// with UndoneMove or FinishMove. It succeeds for a move that no longer exists.
func (s *Service) UndoMove(ctx context.Context, id uint64) error {
	return s.step(ctx, kindUndoMove, id)
}

// UndoneMove drops a move that was to be undone: Raft has its replicas as they were before. It succeeds for a move that
// is gone.
func (s *Service) UndoneMove(ctx context.Context, id uint64) error {
	return s.step(ctx, kindUndoneMove, id)
}

func (s *Service) step(ctx context.Context, kind commandKind, id uint64) error {
	_, err := s.change(ctx, &command{step: &moveStep{kind: kind, id: id}})
	return err
}

// PreferLeader makes the broker, which must hold a replica, the preferred leader of a partition.
func (s *Service) PreferLeader(ctx context.Context, tp protocol.TopicPartition, broker protocol.BrokerID) error {
	_, err := s.change(ctx, &command{prefer: &preferLeader{request: randomID(), tp: tp, broker: broker}})
	return err
}
