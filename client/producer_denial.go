package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// denialTTL is how long a producer without the right to publish refuses records before it asks a broker again.
const denialTTL = time.Second

// publishDenial records why an anonymous producer may not publish.
type publishDenial struct {
	err      error
	until    time.Time
	checking chan struct{} // holds a token while a caller checks the expired denial
}

func newPublishDenial(err error) *publishDenial {
	return &publishDenial{err, time.Now().Add(denialTTL), make(chan struct{}, 1)}
}

// checkDenied returns why the producer may not publish now. An expired denial may be of any age, so all callers wait
// while one of them checks it.
func (p *Producer) checkDenied(ctx context.Context) error {
	for d := p.denial.Load(); d != nil; d = p.denial.Load() {
		if time.Now().Before(d.until) {
			return d.err
		}
		if err := p.recheck(ctx, d); err != nil {
			return err
		}
	}
	return nil
}

// recheck renews or removes an expired denial, unless another caller has done so.
func (p *Producer) recheck(ctx context.Context, expired *publishDenial) error {
	select {
	case expired.checking <- struct{}{}:
		defer func() { <-expired.checking }()
	case <-ctx.Done():
		return contextErr(ctx)
	}
	if p.denial.Load() != expired {
		return nil
	}
	if _, err := p.c.cluster.Topic(ctx, p.topic); err != nil { // A topic is visible only with a permission.
		if err = p.c.explainNotFound(ctx, err, protocol.RolePublish, p.topic, ""); errors.Is(err, ErrForbidden) {
			p.denial.CompareAndSwap(expired, newPublishDenial(err))
		}
		return err
	}
	p.c.cluster.Release(p.topic)
	p.restartForbidden() // This comes first, because whoever finds no denial uses the partition producers at once.
	p.denial.CompareAndSwap(expired, nil)
	return nil
}

// restartForbidden replaces the partition producers that have stopped for lack of permission.
func (p *Producer) restartForbidden() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed != nil {
		return
	}
	parts := slices.Clone(*p.partitions.Load())
	for i, l := range parts {
		if errors.Is(l.reason(), ErrForbidden) {
			parts[i] = newPartitionProducer(p, l.partition)
			parts[i].id = randomID() // The sequence of the old ID has ended.
		}
	}
	p.partitions.Store(&parts)
}
