package backend

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/internal/engine/keyserver"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// KeySink receives the responses of a [KeyStream].
type KeySink = keyserver.Sink

// keyStream makes the embedded field of KeyStream unexported, like uncheckedConsumer.
type keyStream = keyserver.Stream

// KeyStream is a [keyserver.Stream] that is held to the client's rights and quota. The listener must close it.
type KeyStream struct {
	Opened wire.KeyOpenOK

	*keyStream
	p     *Principal
	tp    protocol.TopicPartition
	topic wire.TopicInfo

	consume, publish keyRight
}

// keyUsage is what the key streams of one connection share.
type keyUsage struct {
	reads     keyserver.Budget
	nextGrant atomic.Int64 // when the quota allows the next lease, as a time.Duration after Principal.since
}

// Keys authorises the client to open a key stream, for which it needs the right to read the topic or to publish to it.
// Each request is checked as well: gets and lists need the former, and operations on leases the latter.
func (p *Principal) Keys(o wire.KeyOpen) (*Grant[*KeyStream], error) {
	b, tp := p.b, protocol.TopicPartition{Topic: o.Topic, Partition: o.Partition}
	g := &Grant[*KeyStream]{p: p, role: protocol.RoleConsume, topic: o.Topic, checksKeys: true, reads: tp}
	has := func(role protocol.Role) bool {
		rights, u := p.who.Load().Rights, keyUse(role, new(b.topic(o.Topic)), "")
		return rights.May(role, u.Topic, "") || rights.Scope(u) != nil
	}
	if !has(protocol.RoleConsume) && has(protocol.RolePublish) {
		g.role = protocol.RolePublish
	}
	g.open = func(ctx context.Context) (*KeyStream, error) {
		part, err := b.cfg.Find(tp)
		if err != nil {
			return nil, err
		}
		k := &KeyStream{p: p, tp: tp}
		if k.topic, err = b.cfg.Topic(o.Topic); err != nil {
			return nil, err
		}
		if !k.topic.Config.Compacted {
			return nil, keyserver.NotCompacted(k.topic.Name)
		}
		k.consume = keyRight{p: p, role: protocol.RoleConsume, topic: &k.topic}
		k.publish = keyRight{p: p, role: protocol.RolePublish, topic: &k.topic}
		who := p.who.Load()
		client := keyserver.Client{
			Account: who.Account, AnyLease: who.Rights.All(), Authorize: k.admit, Charge: k.chargeReads, Budget: &p.keyUsage.reads,
			LimitedOwner: limitedLeaseOwner(who),
		}
		if who.Identity == access.Anybody { // its leases must survive when access control is turned on
			client.Account = ""
		}
		if k.keyStream, k.Opened, err = b.keys.Open(ctx, part, &o, client); err != nil {
			return nil, b.cfg.Hinted(tp, err)
		}
		return k, nil
	}
	return g.unless(g.authorize())
}

// admit implements [keyserver.Client.Authorize] with the client's current rights.
func (k *KeyStream) admit(r *wire.KeyRequest) (*keyscope.Scope, error) {
	if err := k.p.revokedErr(); err != nil {
		return nil, err
	}
	if keyserver.RoleFor(r.Op) == protocol.RoleConsume {
		return k.consume.check()
	}
	scope, err := k.publish.check()
	if err == nil && r.Op == wire.LeaseGrant {
		err = topicrules.CheckConditions(k.topic.Name, new(k.p.b.topic(k.tp.Topic).Config))
	}
	if err == nil && r.Op == wire.LeaseGrant {
		err = k.chargeGrant()
	}
	return scope, err
}

// chargeGrant counts a new lease as one published record, because it is a durable write. A client that is over its
// quota is refused instead of delayed, because its renewals would wait behind the grant.
func (k *KeyStream) chargeGrant() error {
	p, now := k.p, time.Now()
	age := now.Sub(p.since)
	if left := time.Duration(p.keyUsage.nextGrant.Load()) - age; left > 0 {
		return protocol.Errorf(protocol.CodeOverloaded, "the client's quota allows another lease in %v", left.Round(time.Millisecond))
	}
	if left := p.meter.Published(p.who.Load().Quota, 0, 1, now); left > 0 {
		p.keyUsage.nextGrant.Store(int64(age + min(left, quotaPoll)))
	}
	return nil
}

// chargeReads implements [keyserver.Client.Charge].
func (k *KeyStream) chargeReads(bytes int) time.Duration {
	k.p.Traffic.Delivered.Add(uint64(bytes))
	pause := min(k.p.meter.Consumed(k.p.who.Load().Quota, bytes, 0, time.Now()), quotaPoll)
	if pause > 0 {
		k.p.meter.Paused(pause)
	}
	return pause
}

// Fill is [keyserver.Stream.Fill]. It audits the requests that were forbidden.
func (k *KeyStream) Fill(sink KeySink) error {
	if why := k.p.revoked.Load(); why != nil {
		k.End(why)
	}
	err := k.keyStream.Fill(auditedKeySink{sink, k})
	if pe, ok := errors.AsType[*protocol.Error](err); ok {
		return k.p.b.cfg.Hinted(k.tp, pe)
	}
	return err
}

type auditedKeySink struct {
	next KeySink
	k    *KeyStream
}

func (s auditedKeySink) KeyResponse(m *wire.KeyResponse) {
	if m.Code == protocol.CodeForbidden {
		s.k.p.audit("key request", describeTopic(s.k.topic.Name, ""), &protocol.Error{Code: m.Code, Message: m.Message})
	}
	s.next.KeyResponse(m)
}
