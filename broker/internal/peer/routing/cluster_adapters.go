package routing

import (
	"context"

	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Relocation describes a partition whose replicas are changing.
type Relocation = meta.Relocation

// FromMeta serves the metadata of s.
func FromMeta(s *meta.Service) Meta { return metadata{meta.NewView(s), s} }

type metadata struct {
	*meta.View
	service *meta.Service
}

func (m metadata) Deleted(id protocol.TopicID) bool { return m.service.Image().Deleted(id) }

func (m metadata) Generation() uint32 { return m.service.Image().Timeline.Generation }

func (m metadata) ProducerLost(id protocol.ProducerID) bool { return m.service.ProducerLost(id) }

func (m metadata) CreateManagedTopic(ctx context.Context, r wire.CreateTopic) error {
	return m.service.CreateManagedTopic(ctx, r)
}

// FromLeaders serves the leaders in l.
func FromLeaders(l *meta.Leaders) Leaders { return leaders{l} }

type leaders struct{ *meta.Leaders }

func (l leaders) Follow() LeaderChanges { return l.Leaders.Follow() }

// FromController serves the leaders in l, and those that the sleeping partitions of c will have.
func FromController(c *controller.Controller, l *meta.Leaders) Leaders { return routes{leaders{l}, c} }

type routes struct {
	leaders
	controller *controller.Controller
}

func (r routes) Leader(tp protocol.TopicPartition) (protocol.BrokerID, protocol.Epoch) {
	return r.controller.Route(tp)
}

// FromReplicas serves the replicas that get finds.
func FromReplicas(get func(protocol.TopicPartition) (*partition.Partition, bool)) Partitions {
	return replicas(get)
}

type replicas func(protocol.TopicPartition) (*partition.Partition, bool)

func (r replicas) Partition(tp protocol.TopicPartition) (Partition, bool) {
	p, ok := r(tp)
	if !ok {
		return nil, false
	}
	return FromReplica(p), true
}

// FromReplica returns a replica as readers see it.
func FromReplica(p *partition.Partition) Partition { return Replica{p, p.FSM()} }

// Replica is a partition and the state machine it reads from, as one.
type Replica struct {
	*partition.Partition
	*fsm.Machine
}

// The state machine's methods of the same names cover only the segments.

func (r Replica) Bounds() (start, next protocol.Offset) { return r.CommittedBounds() }

func (r Replica) Read(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error) {
	return r.ReadCommitted(from, maxBytes, dst)
}

func (r Replica) End() protocol.Offset {
	_, next := r.LogicalBounds()
	return next
}

func (r Replica) ReadUncommitted(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error) {
	return r.LogicalRead(from, maxBytes, dst)
}

func (r Replica) OffsetForTime(ms int64) (protocol.Offset, error) {
	o, err := r.LogicalOffsetForTime(ms)
	_, stable := r.Bounds()
	return min(o, stable), err
}

func (r Replica) AppendTime(o protocol.Offset) (int64, error) { return r.LogicalAppendTime(o) }

func (r Replica) TailStart() protocol.Offset {
	start, _ := r.Machine.Bounds()
	return start
}

func (r Replica) State() wire.PartitionState {
	status := r.Status()
	s := wire.PartitionState{
		Leader: status.Leader, Epoch: status.Epoch, Leading: status.Leading,
		Bytes: uint64(max(0, r.LogBytes())), Applied: r.Applied(),
	}
	s.Start, s.Next = r.LogicalBounds()
	s.Skipped = wire.NewSkipped(r.Gaps())
	if r.Held() {
		s.Hold = r.ImportPhase()
	}
	keys := r.KeySummary()
	s.Keys, s.KeyBytes, s.Bytes = keys.Keys, keys.Bytes, s.Bytes+keys.Bytes
	return s
}
