package native

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/failpoint"
	"github.com/trunkline/trunkline/protocol"
)

// Every stream that can last is charged to the budget of objects. If an account's share is full, idle produce streams
// give way, because their clients open them again with the next record and notice nothing else.

const (
	// streamBytes is the memory of an idle stream, with its goroutines and the state of its transport.
	streamBytes = 24 << 10
	// A produce stream may give way if nothing has arrived for minIdleTime since its last answer. One round closes the
	// longest idle part of them, and rounds are evictionPause apart.
	minIdleTime   = time.Second
	evictedPart   = 4
	evictionPause = 100 * time.Millisecond
	// streamMemoryWait is how long a new stream waits for memory.
	streamMemoryWait = 2 * minIdleTime
)

// errIdle is the end of a stream that has given way. Clients take this code on an idle stream to mean that they should
// not open it again before they need it.
var errIdle = protocol.Errorf(protocol.CodeOverloaded, "the stream was idle, and the broker needs its memory")

// produceStreams holds the streams that may give way.
type produceStreams struct {
	mu       sync.Mutex
	accounts map[*stream]string
	evicted  map[string]time.Time // when each account has last caused a round, for evictionPause
}

// chargeStream reserves the memory of a stream. Unless it fails, the caller must call release when the stream has ended.
func (c *conn) chargeStream(st *stream, kind protocol.Kind) (release func(), err error) {
	pool, holder := c.srv.cfg.Budgets().Objects, budget.Holder{Account: c.principal.Holder().Account}
	if c.principal.IsBroker() {
		pool.Deduct(streamBytes)
		return func() { pool.Deduct(-streamBytes) }, nil
	}
	idle := &c.srv.produceStreams
	if c.srv.cfg.Limits.EvictAlways {
		idle.evict(holder.Account, holder.Account)
	}
	for deadline := time.Now().Add(streamMemoryWait); !pool.TryAcquire(holder, streamBytes); {
		idle.evict(holder.Account, pool.Usage().Largest)
		ctx, cancel := context.WithTimeout(c.ctx, evictionPause)
		err := pool.Acquire(ctx, holder, streamBytes)
		cancel()
		if err == nil {
			break
		}
		if time.Now().After(deadline) || c.ctx.Err() != nil {
			return nil, protocol.Errorf(protocol.CodeOverloaded,
				"the broker has no memory for another stream: this account has used its share of the budget objects")
		}
	}
	if kind == protocol.KindProduceOpen {
		idle.add(st, holder.Account)
	}
	return func() {
		idle.remove(st)
		pool.Release(holder, streamBytes)
	}, nil
}

func (p *produceStreams) add(st *stream, account string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.accounts == nil {
		p.accounts, p.evicted = map[*stream]string{}, map[string]time.Time{}
	}
	p.accounts[st] = account
}

func (p *produceStreams) remove(st *stream) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.accounts, st)
}

// evict closes idle streams of an account that needs memory, and of the account that holds most.
func (p *produceStreams) evict(account, largest string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(p.evicted, func(_ string, at time.Time) bool { return now.Sub(at) >= evictionPause })
	if _, recently := p.evicted[account]; recently || len(p.accounts) == 0 {
		return
	}
	p.evicted[account] = now
	type candidate struct {
		st   *stream
		idle time.Duration
	}
	var all []candidate
	for st, owner := range p.accounts {
		if idle := st.idleTime(now); idle >= minIdleTime && (owner == account || owner == largest) {
			all = append(all, candidate{st, idle})
		}
	}
	slices.SortFunc(all, func(a, b candidate) int { return cmp.Compare(b.idle, a.idle) })
	for _, c := range all[:(len(all)+evictedPart-1)/evictedPart] {
		failpoint.Hit("idleStreamEvicted")
		delete(p.accounts, c.st)
		c.st.evict()
	}
}

// evict ends an idle produce stream with errIdle.
func (st *stream) evict() {
	st.evicted.Store(true)
	st.cutReading()
}
