package backend

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// quotaPoll is how often a throttled stream checks whether its quota or its share has changed. At a low rate a pause
// can last days.
const quotaPoll = time.Second

// maxReachedQuotas bounds the limits that a status names.
const maxReachedQuotas = 100

// throttle charges traffic to the client's account, and blocks until the quota allows more or ctx ends. The transport's
// flow control passes the delay on to the client.
func (p *Principal) throttle(ctx context.Context, charge access.Use, bytes, records int) {
	left := charge(p.meter, p.who.Load().Quota, bytes, records, time.Now())
	if left == 0 {
		return
	}
	for debt := p.meter.Snapshot(); left > 0 && ctx.Err() == nil; left = charge(debt, p.who.Load().Quota, 0, 0, time.Now()) {
		begun := time.Now()
		wait.For(ctx, min(left, quotaPoll))
		p.meter.Paused(time.Since(begun))
	}
}

// awaitQuota blocks until the connection has paid for its earlier traffic. It reports false if ctx ends first.
func (p *Principal) awaitQuota(ctx context.Context, charge access.Use) bool {
	if charge(p.meter, p.who.Load().Quota, 0, 0, time.Now()) == 0 {
		return true
	}
	p.throttle(ctx, charge, 0, 0)
	return ctx.Err() == nil
}

// checkStorageQuota checks that a new or altered topic fits the quota of one of the client's identities that manage it.
func (p *Principal) checkStorageQuota(topic string, all access.Inventory, old *wire.TopicInfo, partitions int, config wire.TopicConfig) error {
	who := p.who.Load()
	var err error
	for _, member := range who.Members() {
		if member.Rights.MayGrow(topic) {
			if err = p.b.tables.Table().CheckQuota(member, all, old, partitions, config); err == nil {
				return p.b.checkTopicReserves(member, all.Catalog, old, partitions, config)
			}
		}
	}
	if err == nil { // the right was revoked just now
		return p.forbid(who, protocol.RoleManage, topic, "")
	}
	return err
}

func (b *Backend) inventory() access.Inventory {
	return access.Inventory{Catalog: b.cfg.Meta.Metadata(), Footprint: b.cfg.Footprint}
}

// Usage calls f for each account that is connected to this broker, or has been and has a rate limit.
func (b *Backend) Usage(f func(account string, u access.Usage)) { b.meters.Each(f) }

// Quotas calls f for each account that has a quota. It computes the space used only if the quota limits it.
func (b *Backend) Quotas(f func(account string, q wire.Quota, used access.Space)) {
	all := b.inventory()
	for _, r := range b.tables.Table().After("") {
		switch {
		case r.Quota.Partitions > 0 || r.Quota.StoredBytes > 0:
			f(r.Name, r.Quota, all.UsedBy(r))
		case r.Quota != (wire.Quota{}):
			f(r.Name, r.Quota, access.Space{})
		}
	}
}

// ReachedQuotas returns the limits that are holding clients back on this broker, those that began first at the front.
func (b *Backend) ReachedQuotas() []wire.ReachedQuota {
	all := b.meters.Reached(b.tables.Table(), time.Now())
	return all[:min(len(all), maxReachedQuotas)]
}

func (p *Principal) readUsage(account string) (*wire.Usage, error) {
	return p.b.tables.Table().Usage(p.who.Load(), account, &p.b.meters, p.b.inventory())
}
