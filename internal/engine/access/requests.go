package access

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// List returns all identities to a client that observes the cluster, and otherwise its own and those that it may
// change. A page has at most pageBytes of them, but at least one.
func (t *Table) List(who *Caller, r *wire.Access, pageBytes int) *wire.AccessList {
	out := &wire.AccessList{On: t.On, Strict: true}
	size := 0
	for _, rec := range t.After(r.After) {
		if r.Identity != "" && rec.Name != r.Identity || !who.Rights.Knows(rec.Name) && !who.Is(rec.Name) {
			continue
		}
		size += len(rec.Encoded)
		if size > pageBytes && len(out.Identities) > 0 {
			out.More = true
			break
		}
		out.Identities = append(out.Identities, t.listed(who, rec, r.PasswordHashes))
	}
	return out
}

// WithoutHashes returns an identity as clients may see it.
func WithoutHashes(id wire.Identity) wire.Identity {
	id.Credentials = slices.Clone(id.Credentials)
	for i := range id.Credentials {
		id.Credentials[i].Hash, id.Credentials[i].SCRAM = nil, nil
	}
	return id
}

// CheckSwitch checks a change that names no identity, and so turns access control on or off, or asks for strict
// mode, which is always on.
func (t *Table) CheckSwitch(who *Caller, r *wire.ChangeAccess) error {
	administers, why := t.Explain(who.Principal(), protocol.RoleAdminister, "", "")
	switch {
	case r.Switch == nil && r.Strict == nil:
		return protocol.Errorf(protocol.CodeInvalidRequest, "the change is empty")
	case r.Switch != nil && r.Strict != nil:
		return protocol.Errorf(protocol.CodeInvalidRequest, "change access control and strict mode in separate requests")
	case !who.Rights.All():
		return protocol.Errorf(protocol.CodeForbidden, "%s", why)
	case r.Strict != nil && !*r.Strict:
		return protocol.Errorf(protocol.CodeUnsupported, "strict mode cannot be turned off: since release 0.5, its checks always apply")
	case r.Switch != nil && (*r.Switch && !administers || who.Identity == Anybody):
		return protocol.Errorf(protocol.CodeForbidden, "this would lock you out, since you are %s (%s): connect as an "+
			"identity that may administer the cluster, for example with the context.json that each broker leaves in its "+
			"data directory", who.Identity, why)
	}
	return nil
}

// ExplainTo explains a right of the client, or of an identity that the client may list. topic is the one that r names,
// or nil if it does not exist. anyKeys reports whether the identity has the right for at least some keys.
func (t *Table) ExplainTo(
	who *Caller, r *wire.ExplainAccess, topic *wire.TopicInfo,
) (out *wire.AccessExplained, anyKeys bool, err error) {
	out = &wire.AccessExplained{Identity: cmp.Or(r.Identity, who.Identity), On: t.On}
	if err := checkExplain(who, out.Identity, r); err != nil {
		return nil, false, err
	}
	principal := cmp.Or(r.Identity, who.Principal())
	out.Allowed, out.Reason = t.Explain(principal, r.Role, r.Topic, r.Subscription)
	rights := t.Rights(principal)
	if out.Allowed || rights == nil {
		return out, out.Allowed, nil
	}
	scope := rights.Scope(keyscope.Use{
		Role: r.Role, Topic: r.Topic, Subscription: r.Subscription, Compacted: topic != nil && topic.Config.Compacted,
	})
	if scope != nil {
		scope.Explain(r, out)
	}
	return out, scope != nil, nil
}

func checkExplain(who *Caller, identity string, r *wire.ExplainAccess) error {
	switch {
	case !r.Role.Known():
		return protocol.Errorf(protocol.CodeInvalidRequest, "%s is not known", r.Role)
	case r.Role == protocol.RoleKafkaACL:
		return protocol.Errorf(protocol.CodeInvalidRequest, "ask about publish or consume: the answer takes Kafka ACLs into account")
	case strings.Contains(r.Identity, principalSeparator):
		// Explain would take it for a list, of which only the first name is checked below.
		return protocol.Errorf(protocol.CodeInvalidName, "%.64q is not a valid identity name", r.Identity)
	case len(r.KeyPrefix) > protocol.MaxKeyBytes:
		return protocol.Errorf(protocol.CodeInvalidRequest, "a key prefix has at most %d bytes", protocol.MaxKeyBytes)
	case r.Role.OnCluster() != (r.Topic == ""):
		return protocol.Errorf(protocol.CodeInvalidRequest,
			"publish, consume and manage need a topic; observe and administer take none")
	case !who.Is(identity) && !who.Rights.Knows(identity):
		return protocol.Errorf(protocol.CodeForbidden, "%s may not ask what others may do", who.Identity)
	case r.KeyPattern != "":
		return keyfilter.Validate(wire.KeyFilter{Kind: wire.FilterPattern, Text: []byte(r.KeyPattern)})
	}
	return nil
}

// Permissions reports what the rights allow on a topic and a subscription. topic is nil if it does not exist.
func (r *Rights) Permissions(q *wire.ReadPermissions, topic *wire.TopicInfo) *wire.Permissions {
	anyKeys := func(role protocol.Role) bool {
		use := keyscope.Use{Role: role, Topic: q.Topic, Compacted: topic != nil && topic.Config.Compacted}
		return r.May(role, q.Topic, "") || r.Scope(use) != nil
	}
	return &wire.Permissions{
		Publish: anyKeys(protocol.RolePublish), Read: anyKeys(protocol.RoleConsume),
		Consume: r.MayConsumeAs(q.Topic, q.Subscription), Manage: r.May(protocol.RoleManage, q.Topic, ""),
		Managed: r.Managed(),
	}
}

// Usage reports on an account that the client belongs to or may see.
func (t *Table) Usage(who *Caller, account string, meters *Meters, all Inventory) (*wire.Usage, error) {
	if who.Account != account && !who.Is(account) && !who.Rights.Knows(account) {
		return nil, protocol.Errorf(protocol.CodeForbidden, "%s may not see the usage of other accounts", who.Identity)
	}
	record, known := t.Find(account)
	if !known {
		return nil, protocol.Errorf(protocol.CodeNotFound, "there is no identity %.64q", account)
	}
	u, space := meters.UsageOf(record, time.Now()), all.UsedBy(record)
	u.Partitions, u.StoredBytes = space.Partitions, uint64(min(space.Bytes, 1<<63))
	return &u, nil
}

// OnBehalfOf returns the identities to record for writes that the broker makes later for the client and that need the
// given rights.
func (t *Table) OnBehalfOf(who *Caller, needs ...func(*Rights) bool) string {
	if who.Identity == Anybody {
		return ""
	}
	return who.PrincipalFor(needs...)
}

// SetAuthor makes the client the author of a policy, on whose behalf its dead letters are written. Without a
// dead-letter topic, a policy gets an author only if takeOver is set: that author writes the forwards of deleted
// identities. An administrator may name another author, as the restore of a backup does.
func (t *Table) SetAuthor(who *Caller, policy *wire.Policy, topic, subscription string, takeOver bool) {
	switch {
	case who.Rights.All() && ValidAuthor(policy.Author):
	case protocol.NamesDeadLetterTopic(policy.DeadLetterTo):
		policy.Author = t.OnBehalfOf(who,
			func(r *Rights) bool { return r.May(protocol.RolePublish, policy.DeadLetterTo, "") },
			func(r *Rights) bool { return r.May(protocol.RoleConsume, topic, subscription) })
	case takeOver:
		policy.Author = t.OnBehalfOf(who)
	default:
		policy.Author = ""
	}
}
