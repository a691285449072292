// Package kafkaaccess translates Kafka's ACLs, users and quotas into the settings of identities, and refuses those that
// brokers could not enforce exactly. The Kafka listener and the importer share it, so that a dry run agrees with the brokers.
//
// No role matches an ACL: manage allows more than CREATE, and publish allows every transactional ID. Each ACL is therefore
// stored as one rule with the role [protocol.RoleKafkaACL], whose topics hold the text of a [Grant]. Tools that do not know
// the role copy such a rule unchanged, and brokers that do not know it refuse it.
package kafkaaccess

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Pattern says how an ACL or a filter compares the names of resources.
type Pattern int8

// Permission says whether an ACL allows or denies.
type Permission int8

// These have the numbers of Kafka's protocol. Any and Match occur only in filters.
const (
	Any = 1

	Match    Pattern = 2
	Literal  Pattern = 3
	Prefixed Pattern = 4

	Deny  Permission = 2
	Allow Permission = 3
)

const (
	wildcard      = "*"
	userPrefix    = "User:"
	anonymousUser = "ANONYMOUS"
)

// ACL is an access control entry, together with its resource pattern.
type ACL struct {
	Principal, Host string
	Resource        Resource
	Name            string
	Pattern         Pattern
	Operation       Operation
	Permission      Permission
}

// String describes the ACL for a report.
func (a ACL) String() string {
	verb, kind, from := "allow", a.Resource.String(), ""
	if a.Permission != Allow {
		verb = "deny"
	}
	if a.Pattern == Prefixed {
		kind += " prefix"
	}
	if a.Host != wildcard {
		from = fmt.Sprintf(" from %q", a.Host)
	}
	return fmt.Sprintf("%s %q %s on %s %q%s", verb, a.Principal, a.Operation, kind, a.Name, from)
}

// Translation has the rule that stores an ACL and the identity that gets it, or the reason why there is none.
type Translation struct {
	Identity string
	Rule     wire.Rule
	Err      error
}

// Translate returns a translation for each ACL. It also refuses those to which a denying one makes an exception, because
// they would allow more without it.
func Translate(acls []ACL) []Translation {
	denials := slices.DeleteFunc(slices.Clone(acls), func(a ACL) bool { return a.Permission != Deny })
	all := make([]Translation, len(acls))
	for i, a := range acls {
		identity, grant, err := a.translate()
		if err != nil {
			all[i].Err = err
		} else if d := slices.IndexFunc(denials, a.limitedBy); d >= 0 {
			all[i].Err = fmt.Errorf("the ACL would allow too much without its exception (%s), and DENY is not supported", denials[d])
		} else {
			all[i] = Translation{Identity: identity, Rule: grant.Rule()}
		}
	}
	return all
}

func (a ACL) translate() (identity string, g Grant, err error) {
	user, isUser := strings.CutPrefix(a.Principal, userPrefix)
	g = Grant{a.Operation, a.Resource, a.Name}
	if a.Pattern == Prefixed {
		g.Names += wildcard
	}
	switch {
	case a.Permission != Allow:
		err = errors.New("an ACL must ALLOW, because DENY is not supported: allow only what the user needs")
	case a.Host != wildcard:
		err = errors.New("an ACL cannot be limited to a host: its host must be *")
	case !isUser:
		err = fmt.Errorf("the principal %.64q must have the form User:NAME", a.Principal)
	case user == wildcard:
		err = errors.New("the principal User:* is not supported: add the ACL for each user")
	case a.Pattern != Literal && a.Pattern != Prefixed:
		err = errors.New("the pattern type must be LITERAL or PREFIXED")
	case a.Name == "":
		err = errors.New("the name of the resource is empty")
	case strings.HasSuffix(a.Name, wildcard) && g.Names != wildcard:
		err = fmt.Errorf("the * in %.64q would not be a wildcard: use the pattern type PREFIXED without it", a.Name)
	case user == anonymousUser:
		identity = protocol.Anonymous
	default:
		identity, err = Identity(user)
	}
	if err == nil {
		err = g.check()
	}
	return identity, g, err
}

// limitedBy reports whether a denial takes anything away from what a allows.
func (a ACL) limitedBy(denial ACL) bool {
	overlap := a.names(denial.Name) || denial.names(a.Name)
	return overlap && a.Resource == denial.Resource && (denial.Principal == a.Principal || denial.Principal == userPrefix+wildcard) &&
		(denial.Operation == All || a.Operation.implies(denial.Operation))
}

// names reports whether the ACL applies to the resource with a name.
func (a ACL) names(name string) bool {
	if a.Pattern == Prefixed {
		return strings.HasPrefix(name, a.Name)
	}
	return a.Name == name || a.Name == wildcard
}

// Identity returns the identity of a Kafka user. It refuses the names that have a special meaning in either system.
func Identity(user string) (string, error) {
	switch {
	case user == protocol.Anonymous || user == protocol.Receipts || user == anonymousUser:
		return "", fmt.Errorf("the user name %s is reserved: use `trunkline access` for that identity", user)
	case !protocol.ValidIdentity(user):
		return "", fmt.Errorf("the user name %.64q must consist of letters, digits, '.', '_', '-' and at most one '@'; "+
			"`trunkline access add-certificate` maps a certificate to such a name", user)
	}
	return user, nil
}

// User returns the name by which Kafka's tools know an identity.
func User(identity string) string {
	if identity == protocol.Anonymous {
		return anonymousUser
	}
	return identity
}

// FromRule undoes [Translate]. It reports false for a rule with another role.
func FromRule(identity string, rule wire.Rule) (ACL, bool) {
	g, err := ParseRule(rule)
	a := ACL{userPrefix + User(identity), wildcard, g.Resource, g.Names, Literal, g.Operation, Allow}
	if prefix, ok := strings.CutSuffix(g.Names, wildcard); ok && prefix != "" {
		a.Name, a.Pattern = prefix, Prefixed
	}
	return a, err == nil
}

// Filter selects ACLs. A field that is nil or [Any] matches all.
type Filter struct {
	Principal, Host *string
	Resource        Resource
	Name            *string
	Pattern         Pattern
	Operation       Operation
	Permission      Permission
}

// Check refuses a filter with a number that Kafka does not define.
func (f Filter) Check() error {
	if resourceNames[f.Resource] == "" || operationNames[f.Operation] == "" ||
		f.Pattern < Any || f.Pattern > Prefixed || f.Permission < Any || f.Permission > Allow {
		return errors.New("the filter has an unknown resource type, pattern type, operation or permission")
	}
	return nil
}

// Matches reports whether the filter selects an ACL. Only the pattern [Match] interprets wildcards and prefixes.
func (f Filter) Matches(a ACL) bool {
	same := func(wanted *string, text string) bool { return wanted == nil || *wanted == text }
	named := selects(f.Pattern, a.Pattern) && same(f.Name, a.Name)
	if f.Pattern == Match {
		named = f.Name == nil || a.names(*f.Name)
	}
	return named && same(f.Principal, a.Principal) && same(f.Host, a.Host) &&
		selects(f.Resource, a.Resource) && selects(f.Operation, a.Operation) && selects(f.Permission, a.Permission)
}

func selects[T ~int8](wanted, value T) bool { return wanted == Any || wanted == value }
