package meta

import (
	"cmp"
	"context"
	"slices"

	"github.com/trunkline/trunkline/protocol"
)

// Reassignment is an operator's choice of brokers that a partition has not reached yet. Package planner makes the
// moves.
type Reassignment struct {
	Target    []protocol.BrokerID // the preferred leader first
	Original  []protocol.BrokerID // where a cancellation returns to
	Cancelled bool                // Target is Original
}

// Manual reports whether an operator has placed the partition, so that it is not moved for the sake of balance.
func (p *Partition) Manual() bool { return p.Reassignment != nil || p.Pinned > 0 }

// Target returns the target of the partition's reassignment, or nil.
func (p *Partition) Target() []protocol.BrokerID {
	if p.Reassignment == nil {
		return nil
	}
	return p.Reassignment.Target
}

// ReplicasOf returns how many replicas one of the topic's partitions should have.
func (t *Topic) ReplicasOf(p *Partition) int {
	switch {
	case p.Reassignment != nil:
		return len(p.Reassignment.Target)
	case t.Managed:
		return t.Replicas
	}
	return cmp.Or(p.Pinned, t.Replicas)
}

// mostReplicas returns the largest number of replicas that an operator has chosen for one of the topic's partitions.
func (t *Topic) mostReplicas() (n int) {
	for i := range t.Partitions {
		if p := &t.Partitions[i]; p.Manual() && !t.Managed {
			n = max(n, t.ReplicasOf(p))
		}
	}
	return n
}

type reassign struct {
	request   uint64
	tp        protocol.TopicPartition
	target    []protocol.BrokerID // empty for a cancellation
	mayResize bool
}

type electLeader struct {
	tp    protocol.TopicPartition
	epoch protocol.Epoch
}

// leadsAwayFrom reports whether the move adds a broker that a target lacks, or removes one that it has.
func (m *Move) leadsAwayFrom(target []protocol.BrokerID) bool {
	addsOther := m.Add.Broker != 0 && !slices.Contains(target, m.Add.Broker)
	return addsOther || slices.Contains(target, m.Remove.Broker)
}

func (s *state) reassign(r *reassign) result {
	p, ok := s.image.Partition(r.tp)
	if !ok {
		return refuse(s.noPartition(r.tp))
	}
	t, _ := s.image.Topic(r.tp.Topic)
	to := &Reassignment{Target: r.target, Original: p.Brokers(), Cancelled: len(r.target) == 0}
	if p.Reassignment != nil {
		to.Original = p.Reassignment.Original
	}
	switch resizes := len(r.target) != t.ReplicasOf(p); {
	case to.Cancelled && p.Reassignment == nil:
		return refuse(protocol.Errorf(protocol.CodeNotFound, "the partition is not being reassigned; the cluster's own moves cannot be cancelled"))
	case to.Cancelled:
		to.Target = to.Original
	case resizes && t.Managed:
		return refuse(protocol.Errorf(protocol.CodeTooManyReplicas, "use `trunkline topic alter` to change the replication factor of the brokers' own topics"))
	case resizes && !r.mayResize:
		return refuse(protocol.Errorf(protocol.CodeTooManyReplicas, "the replication factor would change from %d to %d", t.ReplicasOf(p), len(r.target)))
	}
	if err := s.checkTarget(p, to.Target); err != nil {
		return refuse(err)
	}
	if t.Config.DefaultReplicas { // A placement by hand chooses the number of replicas too.
		chosen := *t
		chosen.Config.DefaultReplicas = false
		s.image = s.image.withTopic(&chosen)
	}
	next := *p
	next.Reassignment = to
	if m := p.Move; m != nil && m.leadsAwayFrom(to.Target) {
		next.Move = &Move{ID: m.ID, Add: m.Add, Remove: m.Remove, Undo: true}
	}
	s.setPlacement(r.tp, next)
	s.finishReassignment(r.tp)
	return s.done(0, 0)
}

func (s *state) checkTarget(p *Partition, target []protocol.BrokerID) *protocol.Error {
	for i, id := range target {
		b, known := s.image.Broker(id)
		switch _, has := p.On(id); {
		case !known:
			return protocol.Errorf(protocol.CodeInvalidConfig, "the partition cannot be placed on %v: there is no broker %d", target, id)
		case b.State == Leaving, b.State != Active && !has:
			return protocol.Errorf(protocol.CodeInvalidConfig, "the partition cannot be placed on %v: broker %d is %s", target, id, b.State)
		case slices.Contains(target[:i], id):
			return protocol.Errorf(protocol.CodeInvalidConfig, "the assignment names broker %d twice", id)
		}
	}
	return nil
}

// finishReassignment ends the reassignment of a partition that has reached its target. The topic takes on the number of
// replicas once all its partitions have it.
func (s *state) finishReassignment(tp protocol.TopicPartition) {
	p, _ := s.image.Placement(tp)
	r := p.Reassignment
	if r == nil || p.Move != nil || len(p.Replicas) != len(r.Target) {
		return
	}
	next := *p
	next.Replicas, next.Reassignment = nil, nil
	for _, id := range r.Target {
		replica, ok := p.On(id)
		if !ok {
			return
		}
		next.Replicas = append(next.Replicas, replica)
	}
	if !r.Cancelled {
		next.Pinned = len(r.Target)
	}
	s.setPlacement(tp, next)
	t, _ := s.image.Topic(tp.Topic)
	if n := t.ReplicasOf(&next); n != t.Replicas && !slices.ContainsFunc(t.Partitions, func(p Partition) bool { return p.Pinned != n }) {
		resized := *t
		resized.Replicas, resized.Config.DefaultReplicas = n, false
		s.image = s.image.withTopic(&resized)
	}
}

// dropReassignmentsTo ends the reassignments that wait for a broker that is being retired.
func (s *state) dropReassignmentsTo(id protocol.BrokerID) {
	for t := range s.image.byID.Values() {
		for i, p := range t.Partitions {
			if slices.Contains(p.Target(), id) {
				p.Reassignment = nil
				s.setPlacement(protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(i)}, p)
			}
		}
	}
}

// unpin returns the partitions to automatic placement, and reports whether that is a change. t must not be in an image
// yet.
func (t *Topic) unpin() (changed bool) {
	t.Partitions = slices.Clone(t.Partitions)
	for i := range t.Partitions {
		p := &t.Partitions[i]
		changed = changed || p.Manual()
		p.Pinned, p.Reassignment = 0, nil
	}
	return changed
}

func (s *state) electLeader(r *electLeader) result {
	p, ok := s.image.Partition(r.tp)
	if !ok {
		return refuse(s.noPartition(r.tp))
	}
	if r.epoch > p.YieldEpoch {
		next := *p
		next.YieldEpoch = r.epoch
		s.setPlacement(r.tp, next)
	}
	return s.done(0, 0)
}

// Reassign begins to move a partition to the target brokers. An empty target cancels that, or fails with CodeNotFound.
// An impossible target is CodeInvalidConfig, and a refused change of the number of replicas CodeTooManyReplicas.
func (s *Service) Reassign(ctx context.Context, tp protocol.TopicPartition, target []protocol.BrokerID, mayResize bool) error {
	if len(target) > protocol.MaxReplicas {
		return protocol.Errorf(protocol.CodeInvalidConfig, "a partition can have at most %d replicas", protocol.MaxReplicas)
	}
	_, err := s.change(ctx, &command{reassign: &reassign{randomID(), tp, target, mayResize}})
	return err
}

// ElectPreferred asks the leader of an epoch to hand the partition over to its preferred leader. It does not wait for
// that.
func (s *Service) ElectPreferred(ctx context.Context, tp protocol.TopicPartition, epoch protocol.Epoch) error {
	_, err := s.change(ctx, &command{elect: &electLeader{tp, epoch}})
	return err
}

// Relocation describes a partition whose replicas are changing, at an operator's request or by the cluster's own move.
type Relocation struct {
	Topic                    string
	Partition                protocol.Partition
	Target, Adding, Removing []protocol.BrokerID
}

// Relocations returns the partitions whose replicas are changing, sorted by topic name and partition.
func (s *Service) Relocations() (all []Relocation) {
	except := func(ids, others []protocol.BrokerID) []protocol.BrokerID {
		return slices.DeleteFunc(slices.Clone(ids), func(id protocol.BrokerID) bool { return id == 0 || slices.Contains(others, id) })
	}
	for _, t := range s.Image().Topics() {
		for i, p := range t.Partitions {
			if p.Reassignment == nil && p.Move == nil {
				continue
			}
			placed, target := p.Brokers(), (&Partition{Replicas: p.after()}).Brokers()
			if p.Move != nil {
				placed = append(placed, p.Move.Add.Broker)
			}
			if p.Reassignment != nil {
				target = p.Reassignment.Target
			}
			all = append(all, Relocation{t.Name, protocol.Partition(i), target, except(target, p.Brokers()), except(placed, target)})
		}
	}
	return all
}

// manualFields follow a placement in a snapshot if one of them is set.
const manualFields = 5

func (e *encoder) manual(p *Partition) {
	r := cmp.Or(p.Reassignment, &Reassignment{})
	e.uint(uint64(p.Pinned))
	e.uint(uint64(p.YieldEpoch))
	e.brokers(r.Target)
	e.brokers(r.Original)
	e.bool(r.Cancelled)
}

func (d *decoder) manual(p *Partition) {
	p.Pinned, p.YieldEpoch = int(d.uintMax(protocol.MaxReplicas)), protocol.Epoch(d.uint())
	if r := (Reassignment{d.brokers(), d.brokers(), d.bool()}); len(r.Target) > 0 {
		p.Reassignment = &r
	}
}
