package leaderclient

import (
	"context"
	"sync"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
)

const (
	partitionCalls = 64
	partitionBytes = 8 << 20
)

// limiter bounds the bytes and calls in flight. A call acquires from its partition's budget first, so that a slow
// partition cannot use up the total.
type limiter struct {
	total *budget.Pool

	mu         sync.Mutex
	partitions map[protocol.TopicPartition]*partitionLimit // those that somebody uses; guarded by mu
}

type partitionLimit struct {
	*budget.Budget
	users int // guarded by limiter.mu
}

func newLimiter(total *budget.Pool) *limiter {
	return &limiter{total: total, partitions: map[protocol.TopicPartition]*partitionLimit{}}
}

// acquire waits until size bytes may be sent to a partition. The caller must call leave.
func (r *limiter) acquire(ctx context.Context, to protocol.TopicPartition, size int) (leave func(), err error) {
	r.mu.Lock()
	own := r.partitions[to]
	if own == nil {
		own = &partitionLimit{Budget: budget.New(partitionBytes)}
		r.partitions[to] = own
	}
	own.users++
	r.mu.Unlock()
	share := max(size, partitionBytes/partitionCalls)
	if err := own.Acquire(ctx, share, nil); err != nil {
		r.unref(to, own)
		return nil, err
	}
	// A topic takes the place of a connection, so that one with many stalled partitions leaves room for the others.
	holder := budget.Holder{Account: access.Brokers, Connection: uint64(to.Topic), Target: budget.Partition(to)}
	if err := r.total.Acquire(ctx, holder, size); err != nil {
		own.Release(share)
		r.unref(to, own)
		return nil, err
	}
	return func() {
		r.total.Release(holder, size)
		own.Release(share)
		r.unref(to, own)
	}, nil
}

func (r *limiter) unref(to protocol.TopicPartition, own *partitionLimit) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if own.users--; own.users == 0 {
		delete(r.partitions, to)
	}
}
