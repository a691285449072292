package access

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// maxMatches bounds the identities of one caller.
const maxMatches = 255

// bounded returns the first identities of a caller, so that its principal fits the 16-bit length of the relay's greeting.
func bounded(all []member) []member {
	size := 0
	for i, m := range all {
		if size += len(memberName(m.Name, m.subject)) + len(principalSeparator); i == maxMatches || size > math.MaxUint16 {
			return all[:i]
		}
	}
	return all
}

// principalSeparator is in no identity's name.
const principalSeparator = ","

// Caller is a client that was let in. If its claims or its certificate match several identities, Rights are those of all of them, and Identity,
// Credential, Account and Quota are those of the first in the order of rank.
type Caller struct {
	Identity   string
	Credential string // by which it was let in, in words
	Account    string // the identity whose quota it shares
	Rights     *Rights
	Quota      *wire.Quota
	Priorities Priorities
	Ends       time.Time // when the client must be admitted again; zero: never
	Expires    time.Time // when the credential ends, however often the client shows something new; zero: never

	subject    string           // empty unless it is a member of a fleet under Identity
	credential *wire.Credential // nil if it showed none to this broker
	members    []*Caller        // one for each identity, if there are several
}

// Members returns a caller for each of the client's identities.
func (c *Caller) Members() []*Caller {
	if c.members == nil {
		return []*Caller{c}
	}
	return c.members
}

// Principal names all identities of the client, with their subjects, as Relayed, Table.Rights and Table.Explain take them.
func (c *Caller) Principal() string {
	if c.members == nil {
		return memberName(c.Identity, c.subject)
	}
	names := make([]string, len(c.members))
	for i, m := range c.members {
		names[i] = memberName(m.Identity, m.subject)
	}
	return strings.Join(names, principalSeparator)
}

// PrincipalFor names only the identities that the client needs to pass some checks. It is short enough to be stored with a message or a policy.
// It omits subjects, because brokers write nothing on the strength of a limited rule.
func (c *Caller) PrincipalFor(checks ...func(*Rights) bool) string {
	var names []string
	for _, check := range checks {
		if i := slices.IndexFunc(c.members, func(m *Caller) bool { return check(m.Rights) }); i >= 0 && !slices.Contains(names, c.members[i].Identity) {
			names = append(names, c.members[i].Identity)
		}
	}
	return cmp.Or(strings.Join(names, principalSeparator), c.Identity)
}

// ValidAuthor reports whether the author of a policy can have this name: one of the cluster's own, or the one or two identities that PrincipalFor
// returns for it. They need not exist. Brokers is excluded because it may write to the audit topic.
func ValidAuthor(principal string) bool {
	first, second, two := strings.Cut(principal, principalSeparator)
	if internal(principal) {
		return principal != Brokers && principal != Anybody && protocol.ValidName(principal[1:])
	}
	return protocol.ValidIdentity(first) && (!two || protocol.ValidIdentity(second))
}

// Is reports whether an identity is one of the client's.
func (c *Caller) Is(identity string) bool {
	return slices.ContainsFunc(c.Members(), func(m *Caller) bool { return m.Identity == identity })
}

// HasAll reports whether the client has every identity in a result of PrincipalFor. No client has the empty one.
func (c *Caller) HasAll(principal string) bool {
	return !slices.ContainsFunc(strings.Split(principal, principalSeparator), func(name string) bool { return name == "" || !c.Is(name) })
}

func (t *Table) caller(h member, ends time.Time) *Caller {
	c := &Caller{Identity: h.Name, Account: h.Name, Rights: t.rights[h.Name].forSubject(h.subject), Quota: &h.Quota, subject: h.subject}
	if owner, ok := t.Find(h.Owner); ok {
		c.Account, c.Quota = owner.Name, &owner.Quota
	}
	c.Priorities = t.effective(t.priorities(h.Record))
	end := t.identityEnd(h.Record)
	if h.credential >= 0 {
		c.credential = &h.Credentials[h.credential]
		c.Credential = fmt.Sprintf("%s %s", c.credential.Proof, c.credential.Name)
		end = min(end, t.credentialEnd(h.holder))
		c.Expires = timeOf(end)
	}
	c.Ends = earlier(ends, timeOf(min(end, t.rightsEnd(h.Record))))
	if !t.On {
		c.Rights = everything
	}
	return c
}

// earlier returns the earlier of two ends, of which a zero one never comes.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// callerOf returns the client that has one or more identities.
func (t *Table) callerOf(all []member, ends time.Time) *Caller {
	if len(all) == 1 {
		return t.caller(all[0], ends)
	}
	members := make([]*Caller, len(all))
	for i, h := range all {
		members[i] = t.caller(h, ends)
	}
	slices.SortStableFunc(members, func(a, b *Caller) int { return cmp.Compare(t.rank(a), t.rank(b)) })
	c := *members[0]
	c.members = members
	rights := make([]*Rights, len(members))
	for i, m := range members {
		rights[i], c.Ends = m.Rights, earlier(c.Ends, m.Ends)
	}
	c.Rights, c.Priorities = union(rights), t.combinedPriorities(members)
	return &c
}

// rank orders the identities of a caller. An identity that only reads does not take over the account of one that publishes, which owns
// producer names, and an identity without a quota does not lift the quota of its like.
func (t *Table) rank(c *Caller) int {
	rights, rank := t.rights[c.Identity], 1
	switch {
	case rights.All():
		return 0
	case !rights.Publishes():
		rank = 3
	}
	if *c.Quota == (wire.Quota{}) {
		rank++
	}
	return rank
}
