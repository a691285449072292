package access

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// deadLetterSources returns the topic for whose dead letters the brokers have created another, or "". It may be nil.
type deadLetterSources func(topic string) string

func (sourceOf deadLetterSources) of(topic string) string {
	if sourceOf == nil || !strings.HasSuffix(topic, protocol.DeadLetterSuffix) {
		return ""
	}
	return sourceOf(topic)
}

// find reports whether a rule that applies to the topic passes. Dead letters are copies, so the rules for reading and
// managing their source apply to a default dead-letter topic, and a wildcard that merely covers its name does not.
func (r *Rights) find(topic string, pass func(wire.Rule) bool) bool {
	source := r.sources.of(topic)
	if source == "" {
		return r.findByName(topic, pass)
	}
	return r.findByName(topic, func(rule wire.Rule) bool { return appliesToDeadLetters(rule, topic) && pass(rule) }) ||
		r.find(source, func(rule wire.Rule) bool {
			readsAll := rule.Role == readByACL || rule.Role == protocol.RoleConsume && !r.replies[source]
			return (readsAll || rule.Role == protocol.RoleManage) && pass(rule)
		})
}

// appliesToDeadLetters reports whether a rule whose pattern covers a default dead-letter topic counts there.
func appliesToDeadLetters(rule wire.Rule, topic string) bool {
	return rule.Role == protocol.RolePublish || strings.HasPrefix(rule.Topics, topic)
}

func explainDeadLetters(identity, asked, source string, allowed bool) string {
	may := "may not"
	if allowed {
		may = "may"
	}
	return fmt.Sprintf("%s %s %s: the rules for %s apply to its default dead-letter topic, and so do those that have the latter's whole name",
		identity, may, asked, source)
}

// ReaderOfCopyOnly returns an identity that may not read a topic, but whose wildcard happens to cover another topic with
// the same name and a suffix. It returns "" if there is none. A rule that has the whole suffix is deliberate.
//
// If the copy belongs to its source, only a wildcard that manages it counts, because that may have granted the whole name
// to others before the copy existed.
func (t *Table) ReaderOfCopyOnly(source, copied string, belongs bool) string {
	if !t.On {
		return ""
	}
	coversOnlyCopy := func(rule wire.Rule) bool {
		if !strings.Contains(rule.Topics, source) || belongs && rule.Role != protocol.RoleManage {
			return false
		}
		prefix, open := strings.CutSuffix(readablePattern(rule), "*")
		return open && len(prefix) > len(source) && len(prefix) < len(copied) && strings.HasPrefix(copied, prefix)
	}
	for _, r := range t.records {
		if slices.ContainsFunc(r.Rules, coversOnlyCopy) && !newRights(r.Name, r.Rules).May(protocol.RoleConsume, source, "") {
			return r.Name
		}
	}
	return ""
}

// readablePattern returns the topics of which a rule lets its identity read some records, or "".
func readablePattern(rule wire.Rule) string {
	if rule.Role == protocol.RoleConsume || rule.Role == protocol.RoleManage {
		return rule.Topics
	}
	if g, err := kafkaaccess.ParseRule(rule); err == nil && g.Covers(kafkaaccess.Read, kafkaaccess.Topic) {
		return g.Names
	}
	return ""
}
