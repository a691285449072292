package access

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/certname"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Record is an identity as the metadata keeps it. It never changes.
type Record struct {
	wire.Identity
	Revision uint64 // version of the metadata at which it was changed last
	Encoded  []byte // what was replicated: it may hold what a later release understands
}

// Table is all identities at one version of the metadata, ready for questions.
type Table struct {
	On        bool
	records   []*Record // by name
	rights    map[string]*Rights
	tokens    map[[sha256.Size]byte]holder
	matches   map[match]holder
	templates []template
	internal  internalTopics
	sources   deadLetterSources
	replies   replyTopics

	tenantIndex   tenantIndex
	consumerIndex consumerIndex

	authority map[string]uint64 // until when what an identity has given is valid
	// The rights are those between from and until, in Unix ms: they change when the authority of an identity ends.
	from, until uint64
	later       atomic.Pointer[Table] // the last result of At
}

// match is what a certificate or a claim says. A claim has only a Name.
type match struct {
	proof protocol.Proof
	certname.Match
}

// holder is whose a credential is.
type holder struct {
	*Record
	credential int
}

// NewTable returns the table of a state. It reuses what is unchanged in before, which may be nil.
func NewTable(s *State, before *Table) *Table {
	t := &Table{
		On: s.On, records: s.Records, rights: make(map[string]*Rights, len(s.Records)),
		tokens: make(map[[sha256.Size]byte]holder), matches: make(map[match]holder),
		authority: map[string]uint64{}, until: never, replies: replyTopicsOf(s),
	}
	if before != nil {
		t.internal, t.sources = before.internal, before.sources
	}
	t.evaluate(before)
	for _, r := range t.records {
		for i, c := range r.Credentials {
			switch {
			case isPassword(c): // It is found by the name of its identity.
			case superseded(c, r.Credentials):
			case c.Proof != protocol.ProofToken:
				hold(t, t.matches, matchOf(c), holder{r, i})
				t.addTemplate(holder{r, i})
			case len(c.Hash) == sha256.Size:
				hold(t, t.tokens, [sha256.Size]byte(c.Hash), holder{r, i})
			}
		}
	}
	return t
}

// addTemplate notes a credential if it admits a fleet.
func (t *Table) addTemplate(h holder) {
	if c := h.Credentials[h.credential]; isTemplate(c) {
		if tm, err := parseTemplate(c); err == nil {
			tm.holder = h
			t.templates = append(t.templates, tm)
		}
	}
}

// hold notes whose a credential is. If an identity has the same one twice, as when it is prolonged, the one that ends last counts.
func hold[K comparable](t *Table, all map[K]holder, key K, h holder) {
	if old, twice := all[key]; twice && old.Record == h.Record && t.credentialEnd(old) > t.credentialEnd(h) {
		return
	}
	all[key] = h
}

// At returns the table without what has ended by now with the credentials of the tenant that gave it.
func (t *Table) At(now time.Time) *Table {
	ms := millis(now)
	if ms < t.until {
		return t
	}
	if later := t.later.Load(); later != nil && later.from <= ms && ms < later.until {
		return later
	}
	later := &Table{
		On: t.On, records: t.records, rights: make(map[string]*Rights, len(t.records)), tokens: t.tokens, matches: t.matches,
		authority: map[string]uint64{}, from: ms, until: never, internal: t.internal, templates: t.templates,
		sources: t.sources, replies: t.replies,
	}
	later.evaluate(t)
	t.later.Store(later)
	return later
}

// Find returns the identity with a name.
func (t *Table) Find(name string) (*Record, bool) {
	i, ok := slices.BinarySearchFunc(t.records, name, func(r *Record, n string) int { return strings.Compare(r.Name, n) })
	if !ok {
		return nil, false
	}
	return t.records[i], true
}

// After returns the identities whose names come after one. The caller must not change the slice.
func (t *Table) After(name string) []*Record {
	i, found := slices.BinarySearchFunc(t.records, name, func(r *Record, n string) int { return strings.Compare(r.Name, n) })
	if found {
		i++
	}
	return t.records[i:]
}

// Rights returns what a principal may do once access control is on, nil if it would not be let in.
func (t *Table) Rights(principal string) *Rights {
	var all []*Rights
	for part := range strings.SplitSeq(principal, principalSeparator) {
		name, subject := splitMember(part)
		switch r, known := t.Find(name); {
		case known && t.barred(r, subject) != "":
			return nil
		case known && t.unusable(r) == "":
			all = append(all, t.rights[name].forSubject(subject))
		case internal(name):
			return everything
		}
	}
	if len(all) == 0 {
		return nil
	}
	return union(all)
}

// Unexpired returns a principal without the identities whose last credential has ended, "" if none is left.
func (t *Table) Unexpired(principal string, now time.Time) string {
	return strings.Join(slices.DeleteFunc(strings.Split(principal, principalSeparator), func(name string) bool {
		r, known := t.findMember(name)
		return known && !r.Suspended && t.lastCredentialEnd(r) <= millis(now)
	}), principalSeparator)
}

// Explain answers whether an identity, or any of a principal, may do something, and why, in a sentence.
func (t *Table) Explain(principal string, role protocol.Role, topic, subscription string) (bool, string) {
	const most = 5 // reasons in a refusal
	var reasons []string
	for name := range strings.SplitSeq(principal, principalSeparator) {
		allowed, reason := t.explain(name, role, topic, subscription)
		if allowed {
			return true, reason
		}
		reasons = append(reasons, reason)
	}
	return false, strings.Join(reasons[:min(len(reasons), most)], "; ")
}

func (t *Table) explain(client string, role protocol.Role, topic, subscription string) (bool, string) {
	name, subject := splitMember(client)
	asked := want(role, topic, subscription)
	r, known := t.Find(name)
	switch {
	case internal(name):
		return true, fmt.Sprintf("%s may do everything", name)
	case !known:
		return false, fmt.Sprintf("there is no identity %s", name)
	case t.unusable(r) != "":
		return false, t.unusable(r)
	case t.barred(r, subject) != "":
		return false, t.barred(r, subject)
	}
	rights := t.rights[name]
	allowed := rights.May(role, topic, subscription)
	if role.OnCluster() {
		allowed = rights.all || role == protocol.RoleObserve && rights.observes
	}
	if source := t.sources.of(topic); source != "" && t.On && !rights.all && !role.OnCluster() && role != protocol.RolePublish {
		return allowed, explainDeadLetters(name, asked, source, allowed)
	}
	if !allowed {
		if t.internal.has(topic) {
			return false, fmt.Sprintf("%s may not %s: only administrators may use the topics that hold the consumer groups, "+
				"the transactions and the record of imported rights", name, asked)
		}
		if role == protocol.RoleConsume && t.replies[topic] && len(because(rights.rules, role, topic, subscription)) > 0 {
			return false, fmt.Sprintf("%s may read only its own replies on the reply topic %s: reading all needs the role manage or a Kafka ACL", name, topic)
		}
		if rules := because(r.Rules, role, topic, subscription); len(rules) > 0 {
			return false, fmt.Sprintf("%s may not %s: its rule came from %s, which may not grant that any more", name, asked,
				t.grantor(r, slices.Index(r.Rules, rules[0])).Name)
		}
		if len(rights.rules) == 0 {
			return false, fmt.Sprintf("no rule lets %s do anything", name)
		}
		reason := fmt.Sprintf("%s may not %s; it may %s", name, asked, nearest(rights.rules, topic))
		switch {
		case subscription == "" || rights.forSubject(subject).Scope(keyscope.Use{Role: role, Topic: topic}) == nil:
		case subject != "":
			reason += "; a rule with a prefix or pattern gives a member of a fleet no subscriptions, which all members would share"
		case !keyscope.Owns(name, subscription):
			reason += "; " + keyscope.Subscriptions(name)
		}
		return false, reason
	}
	// No single ACL gives a subscription.
	reason := fmt.Sprintf("%s may %s", name, cmp.Or(nearest(because(rights.rules, role, topic, subscription), topic), asked+" by its Kafka ACLs"))
	if !t.On {
		reason += "; access control is off, so everybody may do everything now"
	}
	return true, reason
}

// because returns the rules that give a role.
func because(all []wire.Rule, role protocol.Role, topic, subscription string) (rules []wire.Rule) {
	for _, rule := range all {
		one := newRights("", []wire.Rule{rule})
		if one.May(role, topic, subscription) || role == protocol.RoleObserve && one.observes {
			rules = append(rules, rule)
		}
	}
	return rules
}

// MayReceive reports whether a publisher may have receipts sent to a topic. One that may only consume the topic, and so
// cannot forge receipts, needs the identity [protocol.Receipts] to publish there. It could otherwise write to all that it reads.
func (t *Table) MayReceive(publisher *Rights, topic string) bool {
	if publisher.May(protocol.RolePublish, topic, "") {
		return true
	}
	rights, ok := t.rights[protocol.Receipts]
	takesReceipts := !t.On || ok && rights.May(protocol.RolePublish, topic, "")
	return takesReceipts && publisher.May(protocol.RoleConsume, topic, "")
}
