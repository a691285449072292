package routing

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/internal/engine/consume"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/keyserver"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Cluster is this broker's view of the metadata, the leaders and its own replicas. It checks no rights, so listeners do
// not get it.
type Cluster struct {
	Self       protocol.BrokerID
	Meta       Meta
	Leaders    Leaders
	Partitions Partitions
	Sleep      Sleep // nil if no partition sleeps
}

// Topic returns a topic, or why there is none.
func (b *Cluster) Topic(id protocol.TopicID) (wire.TopicInfo, error) {
	topic, known := b.Meta.Topic(id)
	switch {
	case known:
		return topic, nil
	case b.Meta.Deleted(id):
		return topic, protocol.Errorf(protocol.CodeTopicNotFound, "topic %d was deleted", id)
	}
	return topic, protocol.Errorf(protocol.CodeUnavailable, "topic %d is not known here yet", id)
}

// Find returns the local replica of tp, which it wakes if necessary, or an error that names the leader if it is known.
func (b *Cluster) Find(tp protocol.TopicPartition) (Partition, error) {
	topic, err := b.Topic(tp.Topic)
	if err != nil {
		return nil, err
	}
	if int64(tp.Partition) >= int64(len(topic.Partitions)) {
		return nil, protocol.Errorf(protocol.CodePartitionUnknown, "partition %s: the topic has %d",
			tp, len(topic.Partitions))
	}
	if err := b.Wake(tp); err != nil {
		return nil, err
	}
	if p, ok := b.Partitions.Partition(tp); ok {
		return p, nil
	}
	if leader, epoch := b.leaderOf(tp); leader != 0 {
		return nil, &protocol.Error{Code: protocol.CodeNotLeader, Leader: leader, Epoch: epoch,
			Message: fmt.Sprintf("partition %s is led by broker %d", tp, leader)}
	}
	return nil, protocol.Errorf(protocol.CodeUnavailable, "this broker has no replica of partition %s now", tp)
}

// CheckDestination is [topicrules.CheckDestination] for the name of a topic.
func (b *Cluster) CheckDestination(topic string) error {
	return topicrules.CheckDestination(b.Meta.Metadata().Topic(topic))
}

// Hinted converts err for a client, and adds the current leader to CodeNotLeader.
func (b *Cluster) Hinted(tp protocol.TopicPartition, err error) *protocol.Error {
	e := AsError(err)
	if e.Code != protocol.CodeNotLeader {
		return e
	}
	if leader, epoch := b.leaderOf(tp); leader != 0 && epoch >= e.Epoch {
		e.Leader, e.Epoch = leader, epoch
	}
	if e.Leader == b.Self {
		e.Leader = 0
	}
	return e
}

// leaderOf returns the leader of tp if it is known and another broker, else 0.
func (b *Cluster) leaderOf(tp protocol.TopicPartition) (protocol.BrokerID, protocol.Epoch) {
	leader, epoch := b.Leaders.Leader(tp)
	if leader == b.Self {
		return 0, 0
	}
	return leader, epoch
}

// AsError converts err for a client.
func AsError(err error) *protocol.Error {
	e := wire.ErrorFrom(err)
	return e.Err()
}

// Meta is the metadata of the cluster, as this broker has it.
type Meta interface {
	// Metadata returns the newest image, with every broker alive.
	Metadata() catalog.Catalog
	// Topic returns one topic of the newest image.
	Topic(protocol.TopicID) (wire.TopicInfo, bool)
	// Deleted reports whether the topic existed and is gone for good.
	Deleted(protocol.TopicID) bool
	// Changed returns a channel that is closed when the image has changed after the call.
	Changed() <-chan struct{}
	// Sync returns once the image holds every change that was committed before the call.
	Sync(context.Context) error
	// Generation counts the cluster's recoveries that may have lost data.
	Generation() uint32
	// ProducerLost reports whether a recovery has lost the name of a named producer.
	ProducerLost(protocol.ProducerID) bool

	CreateTopic(context.Context, wire.CreateTopic) (wire.TopicInfo, error)
	// CreateManagedTopic creates a topic whose replicas follow the size of the cluster.
	CreateManagedTopic(context.Context, wire.CreateTopic) error
	DeleteTopic(context.Context, wire.DeleteTopic) (protocol.TopicID, error)
	AlterTopic(context.Context, wire.AlterTopic) (wire.TopicInfo, error)
	// ValidateTopic returns the settings that a request to create or alter a topic would lead to, or why it would fail.
	ValidateTopic(*wire.Request) (wire.TopicConfig, error)
	// InitProducer opens a producer's name for its owner, "": whoever that is.
	InitProducer(ctx context.Context, name, owner string) (wire.InitProducerOK, error)
	// OwnsProducer reports whether an account has a producer of a name, as far as this broker knows.
	OwnsProducer(name, account string) bool
	// MayProduce refuses an account the ID of a named producer that is not its own.
	MayProduce(ctx context.Context, id protocol.ProducerID, account string) error
	// Access returns the identities of the newest image. ChangeIdentity replaces one by what change makes of the newest one, nil for none.
	Access() *access.State
	ChangeIdentity(ctx context.Context, name string, change func() (*wire.Identity, error)) error
	SwitchAccess(ctx context.Context, on bool) error
	// DeleteProducer forgets a producer's name; Producers returns names after a given one.
	DeleteProducer(ctx context.Context, name string) error
	Producers(after string) wire.Producers
	SetBrokerState(context.Context, wire.SetBrokerState) error
	// Moves returns the moves of replicas that are under way in the newest image.
	Moves() []wire.Move
	// Reassign, ElectPreferred and Relocations are the methods of meta.Service.
	Reassign(ctx context.Context, tp protocol.TopicPartition, target []protocol.BrokerID, mayResize bool) error
	ElectPreferred(context.Context, protocol.TopicPartition, protocol.Epoch) error
	Relocations() []Relocation
}

// Leaders is this broker's table of who leads which partition.
type Leaders interface {
	// Leader returns the newest leader known, 0 if none.
	Leader(protocol.TopicPartition) (protocol.BrokerID, protocol.Epoch)
	// Follow returns a place in the stream of changes, before everything known now.
	Follow() LeaderChanges
}

// LeaderChanges is one follower's place in the stream of leader changes. One goroutine uses it; nothing must
// be closed.
type LeaderChanges interface {
	// Ready returns a channel that is closed as soon as Take has something to return.
	Ready() <-chan struct{}
	// Take returns what changed since the last Take, each partition once.
	Take() []wire.Leader
}

// Partitions finds the replicas that run on this broker. It wakes none, and does not count as their use.
type Partitions interface {
	Partition(protocol.TopicPartition) (Partition, bool)
}

// Ack is how an append ended.
type Ack = partition.Ack

// Partition is one replica on this broker, as readers see it. If it is compacted, its Bounds and its reads cover
// the key index as well as the segments. Bounds and Read cover only committed records: they end at the last stable
// offset, and a sparse batch without records stands for each marker and aborted batch.
type Partition interface {
	consume.Partition
	queue.AtomicPartition
	queue.ExportPartition
	keyserver.Partition

	// Append queues one checked batch, which belongs to the partition until done. It blocks while
	// the partition has too much to do. An error means that nothing was queued and done is not called;
	// else done is called once, in the order of Append's calls, and must not block.
	Append(ctx context.Context, b []byte, done func(Ack)) error
	// OpenProducer makes the producer known and returns the sequence it goes on with.
	OpenProducer(context.Context, protocol.ProducerID, protocol.ProducerEpoch) (protocol.Sequence, protocol.Epoch, error)
	// ResumeProducer is OpenProducer with a wire.ProduceOpen.MinEpoch.
	ResumeProducer(context.Context, protocol.ProducerID, protocol.ProducerEpoch, protocol.Epoch) (protocol.Sequence, protocol.Epoch, error)
	// KnowsProducer reports whether the partition has the sequence of a producer.
	KnowsProducer(protocol.ProducerID) bool
	// MayHaveEvicted is state.State.MayHaveEvicted.
	MayHaveEvicted(millis uint64) bool
	// ActiveProducers returns the producers without a name.
	ActiveProducers() []state.ActiveProducer
	// Prepare is Do for a state.TransactionPrepare. Like Append, it blocks while the partition has too much to do.
	Prepare(context.Context, state.Op) error
	// ImportLog is the same for a state.ImportLog.
	ImportLog(context.Context, *wire.ImportLog) (state.Result, error)
	// OpenTransaction returns the open transaction of a producer, and OpenTransactions all of them.
	OpenTransaction(protocol.ProducerID) (state.OpenTransaction, bool)
	OpenTransactions() []state.OpenTransaction
	// Generation is state.State.Generation.
	Generation() uint32
	// AbortedRanges is state.State.AbortedRanges.
	AbortedRanges() (count int, end protocol.Offset)
	// SkipAborted is state.State.SkipAborted.
	SkipAborted(protocol.Offset) protocol.Offset
	// End and ReadUncommitted are the end of Bounds and Read with the records of open and aborted transactions.
	End() protocol.Offset
	ReadUncommitted(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error)
	// ReadStable is Read with the markers and the aborted batches that have one. It returns the base offsets of the latter.
	ReadStable(from protocol.Offset, maxBytes int, dst []byte) (batches []byte, aborted []protocol.Offset, err error)
	// State describes the replica. Its Partition is filled in by the caller.
	State() wire.PartitionState
	// LedFor returns how long this broker has led the partition, 0 if it does not.
	LedFor() time.Duration
	// AppendTime returns when the record at an offset was appended, Unix ms.
	AppendTime(protocol.Offset) (int64, error)
	// TimeBlocks returns the stored maxima of the records' timestamps from an offset on. It may return none.
	TimeBlocks(from protocol.Offset) ([]seglog.TimeBlock, error)
	// Compacted reports whether the replica has a key index. A leader that serves has one if its topic is compacted.
	Compacted() bool
	// ViewKeys calls read with a consistent view of the key index, which covers every append that was acknowledged.
	ViewKeys(read func(*keyindex.View) error) error
}
