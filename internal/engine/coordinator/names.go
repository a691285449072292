package coordinator

import (
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline/trunkline/protocol"
)

// Names keeps the names of different tenants apart.
//
// The first user of a name stores it as it is. Another tenant gets a separate name, NAME@TENANT#N, in which N is the
// lowest number that puts it into the partition of NAME. One coordinator therefore decides between the two, and an
// operator can use a separate name like any other.
type Names struct {
	PartitionOf func(name string) protocol.Partition
	MaxBytes    int
}

// Tenancy is the tenant of a caller. The zero value uses all names as they are stored.
type Tenancy struct {
	Account string
	// Prefixes returns the prefixes of the tenants to which an account belongs. It must not block.
	Prefixes func(account string) []string
}

// labels returns what may stand for the caller in a separate name. New names get the first. The others keep a name
// reachable when the account's rules are extended.
func (t Tenancy) labels() (all []string) {
	if t.Prefixes == nil {
		return nil
	}
	for _, prefix := range t.Prefixes(t.Account) {
		all = append(all, prefix+"*")
	}
	return append(all, strings.Replace(t.Account, "@", "%", 1)) // split looks for the last @, and no account has a %
}

// Foreign reports whether a name of an owner means something else to the caller. That always holds between two tenants,
// and never within one or among the operator's identities. Otherwise it holds unless the two are related.
func (t Tenancy) Foreign(owner string, related func() bool) bool {
	if t.Prefixes == nil || owner == t.Account {
		return false
	}
	ours, theirs := t.Prefixes(t.Account), t.Prefixes(owner)
	if len(ours) == 0 || len(theirs) == 0 {
		return len(ours)+len(theirs) > 0 && !related()
	}
	return !slices.ContainsFunc(ours, func(a string) bool {
		return slices.ContainsFunc(theirs, func(b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) })
	})
}

func (n Names) separate(name, label string) string {
	for i, p := 0, n.PartitionOf(name); ; i++ {
		if s := name + "@" + label + "#" + strconv.Itoa(i); n.PartitionOf(s) == p {
			return s
		}
	}
}

func (n Names) split(stored string) (name, label string, separate bool) {
	at := strings.LastIndexByte(stored, '@')
	label, _, numbered := strings.Cut(stored[at+1:], "#")
	if at < 0 || !numbered || n.separate(stored[:at], label) != stored {
		return stored, "", false
	}
	return stored[:at], label, true
}

// Shown returns the name by which a caller knows a stored one.
func (n Names) Shown(by Tenancy, stored string) string {
	if name, label, ok := n.split(stored); ok && slices.Contains(by.labels(), label) {
		return name
	}
	return stored
}

// Resolve returns the stored name that a caller means. foreign says whether the name itself is in use by a foreign
// owner, and the coordinator must keep that from changing until it has used the result.
func (n Names) Resolve(by Tenancy, name string, foreign bool, exists func(stored string) bool) (string, error) {
	labels := by.labels()
	for _, label := range labels {
		if s := n.separate(name, label); exists(s) {
			return s, nil
		}
	}
	if foreign {
		if s := n.separate(name, labels[0]); len(s) <= n.MaxBytes {
			return s, nil
		}
		return "", protocol.Errorf(protocol.CodeForbidden, "%.255q belongs to another tenant: use a shorter name", name)
	}
	if _, label, ok := n.split(name); ok && labels != nil && !slices.Contains(labels, label) && !exists(name) {
		return "", protocol.Errorf(protocol.CodeForbidden, "the name %.255q is reserved for %.255s", name, label)
	}
	return name, nil
}
