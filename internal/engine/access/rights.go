package access

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Rights is what one identity may do. It never changes. The zero value may do nothing.
type Rights struct {
	rules    []wire.Rule // that it was made of
	all      bool        // everything
	observes bool
	topics   map[string][]wire.Rule // rules on topics by their pattern without its star
	lengths  []int                  // of the beginnings in topics that patterns with a star name, ascending, each once
	// limited holds the rules with a prefix or pattern. In topics they have no role, so they make a topic visible but allow nothing.
	// It also holds what the other rules to consume allow on reply topics.
	limited  []keyscope.Rule
	acls     []kafkaaccess.Grant
	internal internalTopics
	sources  deadLetterSources
	replies  replyTopics
}

// IsInternalTopic reports whether t holds the consumer groups or the transactions.
func IsInternalTopic(t *wire.TopicInfo) bool {
	return protocol.InternalTopic(t.Name, t.Config.Compacted)
}

// internalTopics reports whether an internal topic with a name exists now; nil means that none does.
type internalTopics func(name string) bool

// has reports whether no rule applies to a topic. An internal one holds the state of all tenants. The ledger of imports
// decides which rights are revoked, and counts before it exists, so that nobody can prepare a false one.
func (exists internalTopics) has(topic string) bool {
	return topic == kafkaaccess.LedgerBucket || protocol.InternalTopic(topic, true) && exists != nil && exists(topic)
}

// everything is the rights of everybody while access control is off, and of administrators.
var everything = &Rights{all: true, observes: true}

// newRights returns the rights that rules give to an identity.
func newRights(identity string, rules []wire.Rule) *Rights {
	r := &Rights{rules: rules, topics: map[string][]wire.Rule{}}
	for _, rule := range rules {
		if rule.Limited() {
			r.limited = append(r.limited, keyscope.Rule{Rule: rule, Identity: identity})
			rule.Role = 0
		}
		if rule.Role == protocol.RoleConsume {
			r.limited = append(r.limited, keyscope.Rule{Rule: rule, Identity: identity, OwnReplies: true})
		}
		switch rule.Role {
		case protocol.RoleAdminister:
			return &Rights{rules: rules, all: true, observes: true}
		case protocol.RoleObserve:
			r.observes = true
		case protocol.RoleKafkaACL:
			r.addACL(rule)
		default:
			r.index(rule)
		}
	}
	slices.Sort(r.lengths)
	r.lengths = slices.Compact(r.lengths)
	return r
}

func (r *Rights) index(rule wire.Rule) {
	begin, open := strings.CutSuffix(rule.Topics, "*")
	r.topics[begin] = append(r.topics[begin], rule)
	if open {
		r.lengths = append(r.lengths, len(begin))
	}
}

// union returns the rights to do what any of all allows.
func union(all []*Rights) *Rights {
	var rules []wire.Rule
	var limited []keyscope.Rule
	for _, r := range all {
		if r.all {
			return r
		}
		rules, limited = append(rules, r.rules...), append(limited, r.limited...)
	}
	u := newRights("", rules)
	u.limited = limited // each keeps its own identity
	if len(all) > 0 {
		u.internal, u.sources, u.replies = all[0].internal, all[0].sources, all[0].replies
	}
	return u
}

// All reports whether everything is allowed.
func (r *Rights) All() bool { return r.all }

// Observes reports whether the whole cluster may be seen.
func (r *Rights) Observes() bool { return r.observes }

// Publishes reports whether there is any topic that may be published to, if only with some keys.
func (r *Rights) Publishes() bool {
	if r.all || slices.ContainsFunc(r.limited, func(rule keyscope.Rule) bool { return rule.Role == protocol.RolePublish }) {
		return true
	}
	for _, rules := range r.topics {
		if slices.ContainsFunc(rules, func(rule wire.Rule) bool { return allows(rule, protocol.RolePublish, "") }) {
			return true
		}
	}
	return false
}

// Managed returns the patterns of the topics that may be managed.
func (r *Rights) Managed() (patterns []string) {
	if r.all {
		return []string{"*"}
	}
	for _, rule := range r.rules {
		if rule.Role == protocol.RoleManage {
			patterns = append(patterns, rule.Topics)
		}
	}
	return patterns
}

// May reports whether a role is had on a topic and, with RoleConsume, for a subscription; "": reading without one.
// It ignores the limited rules, and who owns the subscription.
func (r *Rights) May(role protocol.Role, topic, subscription string) bool {
	return r.all || !r.internal.has(topic) && r.find(topic, func(rule wire.Rule) bool {
		if rule.Role == readByACL {
			return role == protocol.RoleConsume && (subscription == "" || r.HasACL(kafkaaccess.Read, kafkaaccess.Group, subscription))
		}
		return allows(rule, role, subscription) && (rule.Role != protocol.RoleConsume || !r.replies[topic])
	})
}

// Scope returns what the limited rules allow for a use, or nil if none applies. It matters only if May is false.
func (r *Rights) Scope(u keyscope.Use) *keyscope.Scope {
	if r.internal.has(u.Topic) {
		return nil
	}
	u.Replies = r.replies[u.Topic]
	rules := r.limited
	if r.sources.of(u.Topic) != "" {
		rules = slices.DeleteFunc(slices.Clone(rules), func(rule keyscope.Rule) bool { return !appliesToDeadLetters(rule.Rule, u.Topic) })
	}
	return keyscope.For(rules, u)
}

// MayConsumeAs reports whether a topic may be consumed by a consumer group. Subscription patterns cover group names.
func (r *Rights) MayConsumeAs(topic, group string) bool {
	return r.May(protocol.RoleConsume, topic, asSubscription(group))
}

// NamesGroup reports whether there is any topic that may be consumed by a consumer group. It ignores ACLs.
func (r *Rights) NamesGroup(group string) bool {
	return r.all || slices.ContainsFunc(r.rules, func(rule wire.Rule) bool {
		return !rule.Limited() && allows(rule, protocol.RoleConsume, asSubscription(group))
	})
}

// asSubscription keeps the group with the empty name from counting as a read without a subscription, which every pattern
// allows.
func asSubscription(group string) string { return cmp.Or(group, " ") }

// Sees reports whether a topic is there for the identity: it has any role on it.
func (r *Rights) Sees(topic string) bool {
	return r.observes || !r.internal.has(topic) && r.find(topic, func(wire.Rule) bool { return true })
}

// findByName reports whether a rule that names the topic passes. It looks at as many patterns as there are lengths of them, however many there are.
func (r *Rights) findByName(topic string, pass func(wire.Rule) bool) bool {
	for _, rule := range r.topics[topic] {
		if protocol.MatchesPattern(rule.Topics, topic) && pass(rule) {
			return true
		}
	}
	for _, n := range r.lengths {
		if n >= len(topic) { // as long: looked at above
			return false
		}
		for _, rule := range r.topics[topic[:n]] {
			if protocol.MatchesPattern(rule.Topics, topic) && pass(rule) {
				return true
			}
		}
	}
	return false
}

// allows reports whether a rule on the topic in question gives a role.
func allows(rule wire.Rule, role protocol.Role, subscription string) bool {
	switch {
	case rule.Role == protocol.RoleManage:
		return role == protocol.RoleManage || role == protocol.RolePublish || role == protocol.RoleConsume
	case rule.Role != role:
		return false
	}
	return role != protocol.RoleConsume || subscription == "" || rule.Subscription == "" || protocol.MatchesPattern(rule.Subscription, subscription)
}

// covers reports whether whoever has the rights may let others do what a rule says: they manage all that it names.
func (r *Rights) covers(rule wire.Rule) bool {
	if r.all {
		return true
	}
	if rule.Role.OnCluster() || isACL(rule) {
		return false
	}
	return r.find(strings.TrimSuffix(rule.Topics, "*"), func(m wire.Rule) bool { return m.Role == protocol.RoleManage && within(rule.Topics, m.Topics) })
}

// narrow returns the parts of a rule that the rights cover.
func (r *Rights) narrow(rule wire.Rule) (parts []wire.Rule) {
	if r.covers(rule) {
		return []wire.Rule{rule}
	}
	if !strings.HasSuffix(rule.Topics, "*") {
		return nil
	}
	for _, m := range r.rules {
		if m.Role == protocol.RoleManage && within(m.Topics, rule.Topics) {
			part := rule
			part.Topics = m.Topics
			parts = append(parts, part)
		}
	}
	return parts
}

// manages reports whether whoever has the rights may change an identity: they manage all topics that begin with a part of its name.
func (r *Rights) manages(identity string) bool {
	if r.all {
		return true
	}
	for _, mine := range r.topics {
		for _, m := range mine {
			if m.Role == protocol.RoleManage && strings.HasSuffix(m.Topics, "*") && protocol.MatchesPattern(m.Topics, identity) {
				return true
			}
		}
	}
	return false
}

// within reports whether outer names everything that inner names.
func within(inner, outer string) bool {
	begin, open := strings.CutSuffix(inner, "*")
	if open && !strings.HasSuffix(outer, "*") {
		return false
	}
	return protocol.MatchesPattern(outer, begin)
}

// describe is a rule in words.
func describe(rule wire.Rule) string {
	if rule.Role.OnCluster() {
		return rule.Role.String() + " the cluster"
	}
	if isACL(rule) {
		return "use the Kafka ACL " + rule.Topics
	}
	text := fmt.Sprintf("%s %s", rule.Role, rule.Topics)
	if rule.Subscription != "" {
		text += " as subscription " + rule.Subscription
	}
	if rule.KeyPrefix != "" {
		text += fmt.Sprintf(" for keys that begin with %.64q", rule.KeyPrefix)
	}
	if rule.KeyPattern != "" {
		text += fmt.Sprintf(" for keys that match %.64q", rule.KeyPattern)
	}
	if rule.ReplyPrefix != "" {
		text += fmt.Sprintf(" for correlation IDs that begin with %.64q", rule.ReplyPrefix)
	}
	return text
}

// want is a question in words.
func want(role protocol.Role, topic, subscription string) string {
	return describe(wire.Rule{Role: role, Topics: topic, Subscription: subscription})
}

// nearest returns the rules that say something of a topic, and else some others, in words.
func nearest(rules []wire.Rule, topic string) string {
	const most = 5
	rules = slices.SortedStableFunc(slices.Values(rules), func(a, b wire.Rule) int {
		return cmp.Compare(distance(a.Topics, topic), distance(b.Topics, topic))
	})
	var words []string
	for _, r := range rules[:min(len(rules), most)] {
		words = append(words, describe(r))
	}
	if more := len(rules) - len(words); more > 0 {
		words = append(words, fmt.Sprintf("%d things more", more))
	}
	return strings.Join(words, ", ")
}

// distance is 0 for a pattern that names the topic, and smaller the more of their beginnings is the same.
func distance(pattern, topic string) int {
	if protocol.MatchesPattern(pattern, topic) {
		return 0
	}
	same := 0
	for same < min(len(pattern), len(topic)) && pattern[same] == topic[same] {
		same++
	}
	return 1 + protocol.MaxNameBytes - same
}

// Knows reports whether the identity may be told of another one: it may change it, or observes the cluster.
func (r *Rights) Knows(identity string) bool { return r.observes || r.manages(identity) }
