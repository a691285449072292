package courier

import (
	"context"
	"sync"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
)

const (
	targetCalls = 64
	targetBytes = 8 << 20
	totalBytes  = 64 << 20
)

// rooms bound what is being tried. A call takes room of its partition first, so that one that is slow leaves room to the others.
type rooms struct {
	total *backend.Budget

	mu  sync.Mutex
	all map[protocol.TopicPartition]*room // those that somebody uses; guarded by mu
}

type room struct {
	*backend.Budget
	users int // guarded by rooms.mu
}

func newRooms() *rooms {
	return &rooms{total: backend.NewBudget(totalBytes), all: map[protocol.TopicPartition]*room{}}
}

// enter waits for room for size bytes to a partition, until leave is called.
func (r *rooms) enter(ctx context.Context, to protocol.TopicPartition, size int) (leave func(), err error) {
	r.mu.Lock()
	own := r.all[to]
	if own == nil {
		own = &room{Budget: backend.NewBudget(targetBytes)}
		r.all[to] = own
	}
	own.users++
	r.mu.Unlock()
	share := max(size, targetBytes/targetCalls)
	if err := own.Acquire(ctx, share, nil); err != nil {
		r.left(to, own)
		return nil, err
	}
	if err := r.total.Acquire(ctx, size, nil); err != nil {
		own.Release(share)
		r.left(to, own)
		return nil, err
	}
	return func() {
		r.total.Release(size)
		own.Release(share)
		r.left(to, own)
	}, nil
}

func (r *rooms) left(to protocol.TopicPartition, own *room) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if own.users--; own.users == 0 {
		delete(r.all, to)
	}
}
