package client

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// explainNotFound returns ErrForbidden in place of ErrTopicNotFound if that is why there is no such topic for this client: brokers do not show it topics on
// which it has no role.
func (c *Client) explainNotFound(ctx context.Context, err error, role protocol.Role, topic, subscription string) error {
	if err = c.closedOr(err); !errors.Is(err, ErrTopicNotFound) || !protocol.ValidName(topic) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, brokerTimeout)
	defer cancel()
	if why := c.cluster.Denied(ctx, &wire.ExplainAccess{Role: role, Topic: topic, Subscription: subscription}); errors.Is(why, ErrForbidden) {
		return why
	}
	return err
}

// denialTTL is how long a producer that has no right to publish refuses records by itself, before a broker is asked again: it may have got one.
const denialTTL = time.Second

// publishDenial is why an anonymous producer may not publish.
type publishDenial struct {
	err   error
	until time.Time
}

// checkDenied returns why the producer may not publish now. One caller finds out when it is time to ask again; then the lanes that have ended begin anew.
func (p *Producer) checkDenied(ctx context.Context) error {
	b := p.denial.Load()
	if b == nil {
		return nil
	}
	next := &publishDenial{b.err, time.Now().Add(denialTTL)}
	if time.Now().Before(b.until) || !p.denial.CompareAndSwap(b, next) {
		return b.err
	}
	if _, err := p.c.cluster.Topic(ctx, p.topic); err != nil { // who has a right sees it, and the lanes need what the client knows of it
		return p.c.explainNotFound(ctx, err, protocol.RolePublish, p.topic, "")
	}
	p.c.cluster.Release(p.topic)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed != nil || !p.denial.CompareAndSwap(next, nil) {
		return nil
	}
	parts := append([]*partitionProducer(nil), *p.partitions.Load()...)
	for i, l := range parts {
		if errors.Is(l.reason(), ErrForbidden) {
			parts[i] = newPartitionProducer(p, l.partition)
			parts[i].id = randomID() // the old one's sequence has ended
		}
	}
	p.partitions.Store(&parts)
	return nil
}
