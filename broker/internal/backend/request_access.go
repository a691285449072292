package backend

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// accessPageBytes bounds the identities in one response.
const accessPageBytes = 1 << 20

// listIdentities returns all identities to a client that observes the cluster, and otherwise its own and those that it
// may change.
func (p *Principal) listIdentities(r *wire.Access) *wire.AccessList {
	t, who := p.b.tables.Table(), p.who.Load()
	out := &wire.AccessList{On: t.On, Strict: t.Strict}
	size := 0
	for _, rec := range t.After(r.After) {
		if r.Identity != "" && rec.Name != r.Identity || !who.Rights.Knows(rec.Name) && !who.Is(rec.Name) {
			continue
		}
		if size += len(rec.Encoded); size > accessPageBytes && len(out.Identities) > 0 {
			out.More = true
			break
		}
		out.Identities = append(out.Identities, withoutHashes(rec.Identity))
	}
	return out
}

func withoutHashes(id wire.Identity) wire.Identity {
	id.Credentials = slices.Clone(id.Credentials)
	for i := range id.Credentials {
		id.Credentials[i].Hash, id.Credentials[i].SCRAM = nil, nil
	}
	return id
}

// changeAccess changes an identity, or turns access control on or off.
func (p *Principal) changeAccess(ctx context.Context, r *wire.ChangeAccess) (*wire.AccessChanged, error) {
	if r.Identity == "" && r.Strict != nil {
		return p.setStrict(ctx, r)
	}
	if r.Identity == "" {
		return p.switchAccess(ctx, r)
	}
	var made *wire.Identity
	change := func() (next *wire.Identity, err error) {
		next, err = p.b.tables.Table().Change(p.who.Load(), r, uint64(p.b.cfg.Now().UnixMilli()))
		made = next
		return next, err
	}
	var err error
	if r.DryRun {
		_, err = change()
	} else {
		err = p.b.cfg.Meta.ChangeIdentity(ctx, r.Identity, change)
	}
	if err != nil {
		return nil, err
	}
	out := &wire.AccessChanged{On: p.b.tables.Table().On}
	if made != nil {
		out.Identity = withoutHashes(*made)
	}
	return out, nil
}

// switchAccess turns access control on or off, unless that would lock the client out.
func (p *Principal) switchAccess(ctx context.Context, r *wire.ChangeAccess) (*wire.AccessChanged, error) {
	if r.Switch == nil {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "the change is empty")
	}
	if err := p.checkCluster(protocol.RoleAdminister); err != nil {
		return nil, err
	}
	who := p.who.Load()
	if may, why := p.b.table().Explain(who.Principal(), protocol.RoleAdminister, "", ""); *r.Switch && !may || who.Identity == access.Anybody {
		return nil, protocol.Errorf(protocol.CodeForbidden, "this would lock you out, since you are %s (%s): connect as an identity that may administer the "+
			"cluster, for example with the context.json that each broker leaves in its data directory", who.Identity, why)
	}
	if check := p.b.cfg.CheckAccessOff; check != nil && !*r.Switch {
		if err := check(ctx); err != nil {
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

// setStrict turns strict mode on or off.
func (p *Principal) setStrict(ctx context.Context, r *wire.ChangeAccess) (*wire.AccessChanged, error) {
	if r.Switch != nil {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "change access control and strict mode in separate requests")
	}
	if err := p.checkCluster(protocol.RoleAdminister); err != nil {
		return nil, err
	}
	if !r.DryRun {
		if *r.Strict {
			for _, confirm := range p.b.tables.Table().UnrecordedGrants() {
				if _, err := p.changeAccess(ctx, &confirm); err != nil {
					return nil, err
				}
			}
		}
		if err := p.b.cfg.Meta.SetStrict(ctx, *r.Strict); err != nil {
			return nil, err
		}
	}
	return &wire.AccessChanged{On: p.b.tables.Table().On}, nil
}

// explainAccess explains a right of the client, or of an identity that the client may list.
func (p *Principal) explainAccess(r *wire.ExplainAccess) (*wire.AccessExplained, error) {
	who := p.who.Load()
	name := cmp.Or(r.Identity, who.Identity)
	switch {
	case !r.Role.Known():
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "%s is not known", r.Role)
	case strings.Contains(r.Identity, ","): // Explain would take it for a list, of which only the first name is checked below
		return nil, protocol.Errorf(protocol.CodeInvalidName, "%.64q is not a valid identity name", r.Identity)
	case len(r.KeyPrefix) > protocol.MaxKeyBytes:
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "a key prefix has at most %d bytes", protocol.MaxKeyBytes)
	case r.Role.OnCluster() != (r.Topic == ""):
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "publish, consume and manage need a topic; observe and administer take none")
	case !who.Is(name) && !who.Rights.Knows(name):
		return nil, protocol.Errorf(protocol.CodeForbidden, "%s may not ask what others may do", who.Identity)
	}
	if r.KeyPattern != "" {
		if err := keyfilter.Validate(wire.KeyFilter{Kind: wire.FilterPattern, Text: []byte(r.KeyPattern)}); err != nil {
			return nil, err
		}
	}
	t := p.b.table()
	principal, out := cmp.Or(r.Identity, who.Principal()), &wire.AccessExplained{Identity: name, On: t.On}
	out.Allowed, out.Reason = t.Explain(principal, r.Role, r.Topic, r.Subscription)
	if out.Allowed || p.b.explainScope(t.Rights(principal), r, out) {
		return out, nil
	}
	if t.On && r.Identity == "" && r.Topic != "" { // a client asks this when it cannot find its topic, so the answer is a refusal
		p.audit(r.Role.String(), describeTopic(r.Topic, r.Subscription), protocol.Errorf(protocol.CodeForbidden, "%s", out.Reason))
	}
	return out, nil
}

// permissions reports what the client may do with a topic and a subscription.
func (p *Principal) permissions(r *wire.ReadPermissions) *wire.Permissions {
	who := p.who.Load()
	t := cmp.Or(FindTopic(p.b.cfg.Meta.Metadata().Topics, r.Topic), &wire.TopicInfo{Name: r.Topic})
	someKeys := func(role protocol.Role) bool {
		return who.Rights.May(role, t.Name, "") || limitedScope(who.Rights, keyUse(role, t, "")) != nil
	}
	return &wire.Permissions{
		Publish: someKeys(protocol.RolePublish) && p.b.checkAuditTopic(who.Identity, t.Name) == nil, Read: someKeys(protocol.RoleConsume),
		Consume: who.Rights.MayConsumeAs(t.Name, r.Subscription), Manage: who.Rights.May(protocol.RoleManage, t.Name, ""),
		Managed: who.Rights.Managed(),
	}
}
