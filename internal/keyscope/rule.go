// Package keyscope enforces the access rules that are limited to a prefix of keys or of correlation IDs. The brokers and
// the fake broker both use it.
//
// A topic does not say whether it carries replies, so a rule says which of the two its prefix limits. If one prefix
// served for both, a client could read the records of other keys whose random correlation IDs happen to begin with it.
//
// The package does no I/O, and a Scope is immutable.
package keyscope

import (
	"cmp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Rule is a limited rule and the identity that has it.
type Rule struct {
	wire.Rule
	Identity string
}

// Validate returns why an identity cannot have a limited rule, as a *protocol.Error.
func (r Rule) Validate() error {
	prefix := cmp.Or(r.KeyPrefix, r.ReplyPrefix)
	before, after, named := strings.Cut(prefix, protocol.IdentityPlaceholder)
	refuse := func(format string, args ...any) error {
		return protocol.Errorf(protocol.CodeInvalidRequest, format, args...)
	}
	switch {
	case r.Role != protocol.RolePublish && r.Role != protocol.RoleConsume:
		return refuse("only the roles publish and consume can be limited to a prefix")
	case len(prefix) > protocol.MaxRulePrefixBytes || !utf8.ValidString(prefix) || strings.ContainsFunc(prefix, isUnprintable):
		return refuse("the prefix %.64q is not printable text of at most %d bytes", prefix, protocol.MaxRulePrefixBytes)
	case strings.HasSuffix(prefix, "*"):
		return refuse("the prefix %q is not a pattern: leave out the *", prefix)
	case strings.Contains(before+after, "{"):
		return refuse("the prefix %q may contain a { only in one %s", prefix, protocol.IdentityPlaceholder)
	case named && (after == "" || protocol.ValidName("a"+after[:1])):
		return refuse("in the prefix %q, %s must be followed by a character that names cannot contain, such as /, or the identity al "+
			"would get the keys of alice", prefix, protocol.IdentityPlaceholder)
	case r.Subscription != "" && !r.matchesOwnSubscription():
		return refuse("%s, but %.64q matches none of those", Subscriptions(r.Identity), r.Subscription)
	}
	return nil
}

func isUnprintable(r rune) bool { return !unicode.IsPrint(r) }

func (r Rule) matchesOwnSubscription() bool {
	return Owns(r.Identity, strings.Replace(r.Subscription, "*", "x", 1)) || protocol.MatchesPattern(r.Subscription, r.Identity+".x")
}

// Owns reports whether an identity may use a subscription under a limited rule. A filtered consumer moves the cursor past
// the records of other prefixes, so no two identities may share a name. The last dot decides, because identities may
// have dots in their names too.
func Owns(identity, subscription string) bool {
	dot := strings.LastIndexByte(subscription, '.')
	return dot >= 0 && subscription[:dot] == identity
}

// Subscriptions says which subscriptions an identity owns.
func Subscriptions(identity string) string {
	return "a rule with a prefix allows only subscriptions named " + identity + ".NAME, where NAME has no dot"
}

// Use is what a client wants to do.
type Use struct {
	Role         protocol.Role
	Topic        string
	Subscription string // empty unless the client consumes in a subscription
	Compacted    bool   // the topic is compacted
}

func (r Rule) appliesTo(u Use) bool {
	if r.Role != u.Role || !protocol.MatchesPattern(r.Topics, u.Topic) {
		return false
	}
	return u.Subscription == "" || Owns(r.Identity, u.Subscription) && (r.Subscription == "" || protocol.MatchesPattern(r.Subscription, u.Subscription))
}

// For returns what the rules allow for a use, or nil if none of them applies. A reply prefix does not apply to a
// compacted topic, where a record replaces the value of its key whatever its correlation ID is.
func For(rules []Rule, u Use) *Scope {
	var keys, replies []string
	for _, r := range rules {
		switch {
		case !r.appliesTo(u):
		case r.KeyPrefix != "":
			keys = append(keys, strings.Replace(r.KeyPrefix, protocol.IdentityPlaceholder, r.Identity, 1))
		case r.ReplyPrefix != "" && !u.Compacted:
			replies = append(replies, strings.Replace(r.ReplyPrefix, protocol.IdentityPlaceholder, r.Identity, 1))
		}
	}
	if len(keys)+len(replies) == 0 {
		return nil
	}
	s := &Scope{use: u, granted: newPrefixSet(keys), replies: newPrefixSet(replies)}
	s.keys = s.granted
	if u.Compacted {
		all := slices.Clone(s.granted)
		for _, p := range s.granted {
			all = append(all, protocol.ObjectKeyPrefix+p, protocol.ChunkKeyPrefix+p)
		}
		s.keys = newPrefixSet(all)
	}
	return s
}
