package access

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// never is the end of what does not expire. Ends are Unix milliseconds, and 0 is the end of what is not valid at all.
const never = math.MaxUint64

// administrators is recorded as the grantor for every administrator: what they give does not depend on them.
var administrators = wire.IdentityRef{Name: Operators}

func endOf(expiresMillis uint64) uint64 { return cmp.Or(expiresMillis, never) }

func millis(t time.Time) uint64 { return uint64(max(0, t.UnixMilli())) }

func timeOf(end uint64) time.Time {
	if end > math.MaxInt64 {
		return time.Time{}
	}
	return time.UnixMilli(int64(end))
}

func (r *Record) ref() wire.IdentityRef { return wire.IdentityRef{Name: r.Name, ID: r.ID} }

func (r *Record) account() string { return cmp.Or(r.Owner, r.Name) }

// resolve returns the identity that a reference names. A later identity of the same name is another one.
func (t *Table) resolve(ref wire.IdentityRef) (*Record, bool) {
	r, ok := t.Find(ref.Name)
	return r, ok && r.ID == ref.ID
}

// creator returns the tenant's identity that created r, with an empty name if an administrator did. Without a record it is the owner.
func (t *Table) creator(r *Record) wire.IdentityRef {
	if r.Creator.Name != "" || r.Owner == "" {
		return r.Creator
	}
	if owner, ok := t.Find(r.Owner); ok {
		return owner.ref()
	}
	return wire.IdentityRef{Name: r.Owner}
}

// grantor returns the tenant's identity that granted rule i of r, with an empty name if an administrator did. Without a record it is the creator.
func (t *Table) grantor(r *Record, i int) wire.IdentityRef {
	switch by := recordedGrantor(&r.Identity, i); by {
	case administrators:
		return wire.IdentityRef{}
	case wire.IdentityRef{}:
		return t.creator(r)
	default:
		return by
	}
}

func recordedGrantor(id *wire.Identity, i int) wire.IdentityRef {
	if i < len(id.Grantors) {
		return id.Grantors[i]
	}
	return wire.IdentityRef{}
}

// created reports whether the identity with a name created r, directly or through others.
func (t *Table) created(name string, r *Record) bool {
	if r.Owner == name {
		return true
	}
	for range t.records { // concurrent changes could leave a cycle
		var ok bool
		if r, ok = t.resolve(t.creator(r)); !ok || r.Name == name {
			return ok
		}
	}
	return false
}

// delegationEnd returns until when an identity's gifts to r are valid. A tenant that has a quota gives nothing to identities outside of it.
func (t *Table) delegationEnd(from wire.IdentityRef, r *Record) uint64 {
	if from.Name == "" {
		return never
	}
	by, ok := t.resolve(from)
	if !ok {
		return 0
	}
	if account, ok := t.Find(by.account()); !ok || account.Name != r.account() && account.Quota != (wire.Quota{}) {
		return 0
	}
	return t.authority[by.Name]
}

// identityEnd returns until when an identity can be used, whatever its credentials are.
func (t *Table) identityEnd(r *Record) uint64 {
	if r.Suspended {
		return 0
	}
	return t.delegationEnd(t.creator(r), r)
}

// credentialEnd returns when a credential expires, or the authority of one of its issuers ends.
func (t *Table) credentialEnd(h holder) uint64 {
	c := &h.Credentials[h.credential]
	end := endOf(c.ExpiresMillis)
	for _, issuer := range c.Issuers {
		end = min(end, t.delegationEnd(issuer, h.Record))
	}
	return end
}

// lastCredentialEnd returns when the last credential of an identity ends. Dropping all of them neither extends nor shortens that.
func (t *Table) lastCredentialEnd(r *Record) (end uint64) {
	if len(r.Credentials) == 0 {
		return endOf(r.ExpiresMillis)
	}
	for i := range r.Credentials {
		end = max(end, t.credentialEnd(holder{r, i}))
	}
	return end
}

// dependents returns, for each identity, those that it has created or given something to.
func (t *Table) dependents() map[string][]*Record {
	all := map[string][]*Record{}
	for _, r := range t.records {
		add := func(on wire.IdentityRef) {
			if have := all[on.Name]; on.Name != "" && (len(have) == 0 || have[len(have)-1] != r) {
				all[on.Name] = append(have, r)
			}
		}
		add(t.creator(r))
		for i := range r.Rules {
			add(t.grantor(r, i))
		}
		for _, c := range r.Credentials {
			for _, issuer := range c.Issuers {
				add(issuer)
			}
		}
	}
	return all
}

// propagate calls grow for each identity, and again for the dependents of each one that grew. Everything starts from nothing, so the result
// is the least fixed point: identities that vouch only for each other get nothing.
func (t *Table) propagate(dependents map[string][]*Record, grow func(*Record) bool) {
	queue, done := slices.Clone(t.records), map[*Record]bool{}
	for ; len(queue) > 0; queue = queue[1:] {
		done[queue[0]] = true
		if !grow(queue[0]) {
			continue
		}
		for _, r := range dependents[queue[0].Name] {
			if done[r] {
				queue, done[r] = append(queue, r), false
			}
		}
	}
}

// evaluate computes the authority and the rights of all identities at t.from. It reuses equal rights of before, which may be nil.
func (t *Table) evaluate(before *Table) {
	dependents := t.dependents()
	t.propagate(dependents, func(r *Record) bool {
		old := t.authority[r.Name]
		t.authority[r.Name] = min(t.identityEnd(r), t.lastCredentialEnd(r))
		return t.authority[r.Name] != old
	})
	reusable := before != nil && maps.Equal(before.replies, t.replies)
	t.propagate(dependents, func(r *Record) bool {
		old := t.rights[r.Name]
		rules := t.effectiveRules(r)
		if reusable && before.rights[r.Name] != nil && slices.Equal(before.rights[r.Name].rules, rules) {
			t.rights[r.Name] = before.rights[r.Name]
		} else {
			t.rights[r.Name] = newRights(r.Name, rules)
			t.rights[r.Name].internal, t.rights[r.Name].sources, t.rights[r.Name].replies = t.internal, t.sources, t.replies
		}
		return old == nil || slices.ContainsFunc(rules, func(rule wire.Rule) bool {
			return !old.covers(rule) && (rule.Role == protocol.RoleManage || rule.Role == protocol.RoleAdminister)
		})
	})
	for name := range dependents {
		if end := t.authority[name]; end > t.from {
			t.until = min(t.until, end)
		}
	}
}

// effectiveRules returns the rules of an identity, each narrowed to what its grantor manages.
func (t *Table) effectiveRules(r *Record) (rules []wire.Rule) {
	if t.identityEnd(r) <= t.from {
		return nil
	}
	for i, rule := range r.Rules {
		switch by := t.grantor(r, i); {
		case by.Name == "":
			rules = append(rules, rule)
		case t.delegationEnd(by, r) > t.from && t.rights[by.Name] != nil:
			rules = append(rules, t.rights[by.Name].narrow(rule)...)
		}
	}
	seen := make(map[wire.Rule]bool, len(rules))
	return slices.DeleteFunc(rules, func(rule wire.Rule) bool {
		duplicate := seen[rule]
		seen[rule] = true
		return duplicate
	})
}

// inForce reports whether rule i of an identity is valid in full.
func (t *Table) inForce(r *Record, i int) bool {
	by := t.grantor(r, i)
	_, known := t.resolve(by)
	return by.Name == "" || known && t.delegationEnd(by, r) > t.from && t.rights[by.Name].covers(r.Rules[i])
}

// rightsEnd returns when the next of the rules of an identity ends with its grantor.
func (t *Table) rightsEnd(r *Record) uint64 {
	for i := range r.Rules {
		if t.grantor(r, i).Name != "" {
			return t.until // a grantor's own rights may depend on others, so this is the next end of any
		}
	}
	return never
}

// issuerLostRight reports whether a tenant issued a credential for somebody else's identity, and may not change that identity any more. The rules of
// the tenant's own identities follow its rights instead.
func (t *Table) issuerLostRight(h holder) bool {
	issuers := h.Credentials[h.credential].Issuers
	if len(issuers) == 0 || t.created(issuers[0].Name, h.Record) {
		return false
	}
	rights, known := t.rights[issuers[0].Name]
	return !known || !rights.manages(h.Name) || t.moreUrgentThan(h.Record, issuers[0].Name)
}

// unusable returns why an identity cannot be used, "" if it can.
func (t *Table) unusable(r *Record) string {
	switch {
	case r.Suspended:
		return r.Name + " is suspended"
	case t.identityEnd(r) > t.from:
		return ""
	}
	return fmt.Sprintf("%s was created by %s", r.Name, t.lapsed(t.creator(r)))
}

// lapsed names an identity whose gifts are not valid, and says why.
func (t *Table) lapsed(ref wire.IdentityRef) string {
	switch r, known := t.resolve(ref); {
	case !known:
		return ref.Name + ", which was deleted"
	case r.Suspended:
		return ref.Name + ", which is suspended"
	case t.identityEnd(r) <= t.from:
		return ref.Name + ", whose own creator is suspended, expired or deleted"
	case t.authority[r.Name] <= t.from:
		return ref.Name + ", whose credentials have expired"
	}
	return ref.Name + ", whose quota it does not share"
}

// ConfirmGrants returns an identity in which the administrators are the grantor of each rule that records none and exceeds the
// rights of the identity's creator. Such a rule would count as the creator's, and so end although an administrator granted it.
// That holds only for identities that strict mode has never bound: afterwards, the creator may have lost the right.
func (t *Table) ConfirmGrants(r *Record) (next *wire.Identity, changed bool) {
	creator, ok := t.resolve(t.creator(r))
	if !ok {
		return nil, false
	}
	rights := newRights(creator.Name, creator.Rules)
	next = new(r.Identity)
	next.Grantors = make([]wire.IdentityRef, len(r.Rules))
	for i, rule := range r.Rules {
		next.Grantors[i] = recordedGrantor(&r.Identity, i)
		if next.Grantors[i].Name == "" && !rights.covers(rule) {
			next.Grantors[i], changed = administrators, true
		}
	}
	return next, changed
}

// Lapse is an identity, or a credential or rule of one, that has ended with the authority of the tenant that gave it.
type Lapse struct{ Identity, Reason string }

// Lapses lists what has ended by now. It leaves out suspended identities, and credentials that have expired by themselves.
func (t *Table) Lapses(now time.Time) (all []Lapse) {
	t = t.At(now)
	for _, r := range t.records {
		if r.Suspended {
			continue
		}
		if why := t.unusable(r); why != "" {
			all = append(all, Lapse{r.Name, why})
			continue
		}
		for i, c := range r.Credentials {
			if why := t.invalid(holder{r, i}, now); why != "" && endOf(c.ExpiresMillis) > millis(now) {
				all = append(all, Lapse{r.Name, why})
			}
		}
		for i, rule := range r.Rules {
			if !t.inForce(r, i) {
				why := fmt.Sprintf("its rule to %s came from %s, which may not grant that any more", describe(rule), t.grantor(r, i).Name)
				all = append(all, Lapse{r.Name, why})
			}
		}
	}
	return all
}
