package access

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// tenantIndex has the account that manages each prefix of topic names. It is built at its first use.
type tenantIndex struct {
	once     sync.Once
	accounts map[string]string
}

func managedPrefix(r wire.Rule) (string, bool) {
	prefix, ok := strings.CutSuffix(r.Topics, "*")
	return prefix, ok && prefix != "" && r.Role == protocol.RoleManage
}

// managedPrefixesOf returns the prefixes of a name that tenants manage, the shortest first.
func (t *Table) managedPrefixesOf(name string) (prefixes []string) {
	x := &t.tenantIndex
	x.once.Do(func() {
		x.accounts = map[string]string{}
		for _, r := range t.records {
			for _, rule := range r.Rules {
				if prefix, ok := managedPrefix(rule); ok {
					x.accounts[prefix] = cmp.Or(x.accounts[prefix], r.Owner, r.Name)
				}
			}
		}
	})
	for n := range len(name) {
		if x.accounts[name[:n+1]] != "" {
			prefixes = append(prefixes, name[:n+1])
		}
	}
	return prefixes
}

// TenantPrefixes returns the tenants to which an account belongs: the prefixes under which it is managed, and those
// that it manages. It returns none for the operator's own identities.
func (t *Table) TenantPrefixes(account string) []string {
	prefixes := t.managedPrefixesOf(account)
	if r, ok := t.Find(account); ok {
		for _, rule := range r.Rules {
			if prefix, ok := managedPrefix(rule); ok && !slices.Contains(prefixes, prefix) {
				prefixes = append(prefixes, prefix)
			}
		}
	}
	return prefixes
}

// ChargedAccount returns the account of a principal or, if there is none, that of the tenant that manages a topic.
func (t *Table) ChargedAccount(principal, topic string) string {
	identity, _, _ := strings.Cut(principal, principalSeparator)
	if r, ok := t.Find(identity); ok {
		return cmp.Or(r.Owner, r.Name)
	}
	return t.ManagingAccount(topic)
}

// ManagingAccount returns the account of the tenant that manages a topic, or Anybody if there is none.
func (t *Table) ManagingAccount(topic string) string {
	if prefixes := t.managedPrefixesOf(topic); len(prefixes) > 0 {
		return t.tenantIndex.accounts[prefixes[0]]
	}
	return Anybody
}

// CheckReserve keeps the last tenth of a cluster-wide table for the accounts that have at most a hundredth of it. Both
// total and own include what the account asks for.
func CheckReserve(account, what string, own, total, limit int) error {
	if !InReserve(total, limit) || own <= limit/100 {
		return nil
	}
	return protocol.Errorf(protocol.CodeLimitExceeded, "%s would have %d of the cluster's %d %s, and the remaining ones are reserved "+
		"for accounts with at most %d", account, own, limit, what, limit/100)
}

// InReserve reports whether [CheckReserve] may refuse anyone, so that the caller must count what an account has.
func InReserve(total, limit int) bool { return total > limit-limit/10 }

func (t *Table) checkIdentityReserve(account string) error {
	own := 1
	for _, r := range t.records {
		if r.Owner == account {
			own++
		}
	}
	return CheckReserve(account, "identities", own, len(t.records)+1, MaxIdentities)
}
