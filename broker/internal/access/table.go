package access

import (
	"crypto/sha256"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/protocol"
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
	On bool
	// Strict enables the checks that could break a cluster founded by an earlier release. It is independent of On, and is never set
	// below the level that introduced it.
	Strict  bool
	records []*Record // by name
	rights  map[string]*Rights
	tokens  map[[sha256.Size]byte]holder
	matches map[match]holder
}

// match is what a certificate or a claim says.
type match struct {
	proof protocol.Proof
	text  string
}

// holder is whose a credential is.
type holder struct {
	*Record
	credential int
}

// NewTable returns the table of a state. It reuses what is unchanged in before, which may be nil.
func NewTable(s *State, before *Table) *Table {
	records := s.Records
	t := &Table{
		On: s.On, Strict: s.Strict, records: records, rights: make(map[string]*Rights, len(records)),
		tokens: make(map[[sha256.Size]byte]holder), matches: make(map[match]holder),
	}
	for _, r := range records {
		t.rights[r.Name] = before.rightsOf(r)
		for i, c := range r.Credentials {
			switch {
			case c.Proof != protocol.ProofToken:
				hold(t.matches, match{c.Proof, c.Match}, holder{r, i})
			case len(c.Hash) == sha256.Size:
				hold(t.tokens, [sha256.Size]byte(c.Hash), holder{r, i})
			}
		}
	}
	return t
}

// hold notes whose a credential is. If an identity has the same one twice, as when it is prolonged, the one that ends last counts.
func hold[K comparable](all map[K]holder, key K, h holder) {
	if old, twice := all[key]; twice && old.Record == h.Record && old.ends() > h.ends() {
		return
	}
	all[key] = h
}

// ends is when the credential is over, in Unix ms.
func (h holder) ends() uint64 {
	if ends := h.Credentials[h.credential].ExpiresMillis; ends != 0 {
		return ends
	}
	return math.MaxUint64
}

// rightsOf returns the rights of a record.
func (t *Table) rightsOf(r *Record) *Rights {
	if t != nil {
		if old, ok := t.Find(r.Name); ok && old == r {
			return t.rights[r.Name]
		}
	}
	if r.Suspended {
		return &Rights{}
	}
	return newRights(r.Rules)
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

// Rights returns what an identity may do once access control is on, nil if it would not be let in.
func (t *Table) Rights(name string) *Rights {
	r, known := t.Find(name)
	switch {
	case known && !r.Suspended:
		return t.rights[name]
	case internal(name):
		return everything
	}
	return nil
}

// Explain answers whether an identity may do something, and why, in a sentence.
func (t *Table) Explain(name string, role protocol.Role, topic, subscription string) (bool, string) {
	asked := want(role, topic, subscription)
	r, known := t.Find(name)
	switch {
	case internal(name):
		return true, fmt.Sprintf("%s may do everything", name)
	case !known:
		return false, fmt.Sprintf("there is no identity %s", name)
	case r.Suspended:
		return false, fmt.Sprintf("%s is suspended", name)
	}
	rights := t.rights[name]
	allowed := rights.May(role, topic, subscription)
	if role.OnCluster() {
		allowed = rights.all || role == protocol.RoleObserve && rights.observes
	}
	if !allowed {
		if len(r.Rules) == 0 {
			return false, fmt.Sprintf("no rule lets %s do anything", name)
		}
		return false, fmt.Sprintf("%s may not %s; it may %s", name, asked, nearest(r.Rules, topic))
	}
	reason := fmt.Sprintf("%s may %s", name, nearest(t.because(r, role, topic, subscription), topic))
	if !t.On {
		reason += "; access control is off, so everybody may do everything now"
	}
	return true, reason
}

// because returns the rules that give a role.
func (t *Table) because(r *Record, role protocol.Role, topic, subscription string) (rules []wire.Rule) {
	for _, rule := range r.Rules {
		one := newRights([]wire.Rule{rule})
		if one.May(role, topic, subscription) || role == protocol.RoleObserve && one.observes {
			rules = append(rules, rule)
		}
	}
	return rules
}

// expired reports whether a credential is over.
func expired(c *wire.Credential, now time.Time) bool {
	return c.ExpiresMillis != 0 && uint64(max(0, now.UnixMilli())) >= c.ExpiresMillis
}

// Receives reports whether publishers may have receipts sent to a topic: brokers send them, so that the publishers' own rights do not count.
func (t *Table) Receives(topic string) bool {
	rights, ok := t.rights[protocol.Receipts]
	return !t.On || ok && rights.May(protocol.RolePublish, topic, "")
}
