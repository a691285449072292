package backend

import (
	"cmp"
	"context"
	"errors"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/scram"
	"github.com/trunkline/trunkline/protocol/wire"
)

// accessPageBytes bounds the identities in one response.
const accessPageBytes = 1 << 20

func (p *Principal) listIdentities(r *wire.Access) *wire.AccessList {
	list := p.b.table().List(p.who.Load(), r, accessPageBytes)
	// A new cluster that is about to reach the level returns another code.
	levelIsMissing := errors.Is(p.b.checkCostlyHashes(), &protocol.Error{Code: protocol.CodeUnsupported})
	if !levelIsMissing {
		list.PasswordIterations = scram.PasswordIterations
	}
	return list
}

// checkCostlyHashes returns nil if the cluster's level allows hashes with scram.PasswordIterations.
func (b *Backend) checkCostlyHashes() error {
	return b.cfg.requireLevel(meta.LevelRelease05, "password hashes with more than 16384 iterations")
}

// changeAccess changes an identity, or turns access control on or off.
func (p *Principal) changeAccess(ctx context.Context, r *wire.ChangeAccess) (*wire.AccessChanged, error) {
	if r.Identity == "" {
		return p.switchAccess(ctx, r)
	}
	if access.NeedsCostlyHashes(r) {
		if err := p.b.checkCostlyHashes(); err != nil {
			return nil, err
		}
	}
	asked := r
	r, err := p.completeCertificates(ctx, r)
	if err != nil {
		return nil, err
	}
	var made *wire.Identity
	change := func() (next *wire.Identity, err error) {
		next, err = p.b.tables.Table().Change(p.who.Load(), r, uint64(p.b.cfg.Now().UnixMilli()))
		if err == nil {
			err = p.b.checkNewReplyTopics(r.Grant)
		}
		made = next
		return next, err
	}
	if r.DryRun {
		_, err = change()
	} else {
		err = p.b.cfg.Meta.ChangeIdentity(ctx, r.Identity, change)
	}
	if err != nil {
		return nil, err
	}
	p.auditAssignedCAs(asked, r)
	out := &wire.AccessChanged{On: p.b.tables.Table().On}
	if made != nil {
		out.Identity = access.WithoutHashes(*made)
	}
	return out, nil
}

// switchAccess turns access control on or off, unless that would lock the client out. It also answers a
// request for strict mode.
func (p *Principal) switchAccess(ctx context.Context, r *wire.ChangeAccess) (*wire.AccessChanged, error) {
	if err := p.b.table().CheckSwitch(p.who.Load(), r); err != nil {
		return nil, err
	}
	if r.Switch == nil { // the request asks for strict mode
		return &wire.AccessChanged{On: p.b.tables.Table().On}, nil
	}
	if !*r.Switch {
		if err := p.b.cfg.Operations.CheckAccessOff(ctx); err != nil {
			return nil, err
		}
	}
	if !r.DryRun {
		if err := p.b.cfg.Meta.SwitchAccess(ctx, *r.Switch); err != nil {
			return nil, err
		}
	}
	return &wire.AccessChanged{On: *r.Switch}, nil
}

// explainAccess explains a right of the client, or of an identity that the client may list.
func (p *Principal) explainAccess(r *wire.ExplainAccess) (*wire.AccessExplained, error) {
	topic := p.b.cfg.Meta.Metadata().Topic(r.Topic)
	out, anyKeys, err := p.b.table().ExplainTo(p.who.Load(), r, topic)
	aboutSubscription := r.Role == protocol.RoleConsume && r.Subscription != "" && topic != nil
	if err == nil && out.Allowed && aboutSubscription {
		p.explainOwner(r, topic, out)
	}
	if err != nil || anyKeys {
		return out, err
	}
	// A client asks this when it cannot find its topic, so the answer is a refusal.
	if out.On && r.Identity == "" && r.Topic != "" {
		p.audit(r.Role.String(), describeTopic(r.Topic, r.Subscription), protocol.Errorf(protocol.CodeForbidden, "%s", out.Reason))
	}
	return out, nil
}

// explainOwner corrects an answer if the rules allow a subscription that belongs to another identity.
func (p *Principal) explainOwner(r *wire.ExplainAccess, t *wire.TopicInfo, out *wire.AccessExplained) {
	who, err := p.b.gate.Admit(access.Relayed(cmp.Or(r.Identity, p.Name())))
	if err != nil {
		return
	}
	if has := p.b.standing(who, kafkaaccess.Read, t, r.Subscription); has < access.Unclaimed {
		out.Allowed, out.Reason = false, AsError(has.Refusal(who.Identity, t.Name, r.Subscription)).Message
	}
}

// permissions reports what the client may do with a topic and a subscription.
func (p *Principal) permissions(r *wire.ReadPermissions) *wire.Permissions {
	who := p.who.Load()
	topic := p.b.cfg.Meta.Metadata().Topic(r.Topic)
	out := who.Rights.Permissions(r, topic)
	if out.Consume && topic != nil {
		out.Consume = p.b.standing(who, kafkaaccess.Read, topic, r.Subscription) >= access.Unclaimed
	}
	out.Publish = out.Publish && p.b.checkAuditTopic(who.Identity, r.Topic) == nil
	return out
}
