package backend

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/storage/timeindex"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// replicaState is what requests without a stream keep in memory about a replica. Only replicas that such requests use
// have one.
type replicaState struct {
	part      Partition
	sequencer sequencer
	times     *timeindex.Index
	gate      transactionGate
	unknown   unknownProducers
	// start caches the epoch at the start of the log, which lag monitors keep asking for.
	start atomic.Pointer[TimedOffset]
}

// uncommitted is a replica whose Read also returns the records of open and aborted transactions.
type uncommitted struct{ Partition }

func (u uncommitted) Read(from protocol.Offset, maxBytes int, dst []byte) ([]byte, error) {
	return u.ReadUncommitted(from, maxBytes, dst)
}

type replicaStates struct {
	mu  sync.Mutex
	all map[protocol.TopicPartition]*replicaState // guarded by mu
}

// replicaState returns the state of part, which is the local replica of tp.
func (b *Backend) replicaState(tp protocol.TopicPartition, part Partition) *replicaState {
	r := &b.replicas
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.all[tp]
	if s != nil && s.part == part {
		return s
	}
	s = &replicaState{
		part: part, sequencer: sequencer{part: part, space: budget.New(sequencerBytes)},
		gate:  transactionGate{part: part},
		times: timeindex.New(uncommitted{part}, b.timeScanSlots),
	}
	// A caller that found a replica just before it was replaced must not displace the successor's sequencer.
	if current, _ := b.cfg.Partitions.Partition(tp); current == part {
		if r.all == nil {
			r.all = map[protocol.TopicPartition]*replicaState{}
		}
		r.all[tp] = s
	}
	return s
}

// releaseClosedReplicas prunes periodically, because a replica goes to sleep without a change of the metadata.
func (b *Backend) releaseClosedReplicas(ctx context.Context) {
	wait.Every(ctx, 10*time.Second, b.pruneReplicaStates)
}

// pruneReplicaStates forgets the replicas that this broker no longer hosts.
func (b *Backend) pruneReplicaStates() {
	b.replicas.mu.Lock()
	defer b.replicas.mu.Unlock()
	maps.DeleteFunc(b.replicas.all, func(tp protocol.TopicPartition, s *replicaState) bool {
		current, _ := b.cfg.Partitions.Partition(tp)
		return current != s.part || b.cfg.Meta.Deleted(tp.Topic)
	})
}
