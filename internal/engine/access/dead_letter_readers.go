package access

import (
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// ReaderOfCopyOnly returns an identity that may not read a topic, but whose wildcard happens to cover another topic with
// the same name and a suffix. It returns "" if there is none. A rule that has the whole suffix is deliberate.
func (t *Table) ReaderOfCopyOnly(source, copied string) string {
	if !t.On {
		return ""
	}
	coversOnlyCopy := func(rule wire.Rule) bool {
		if !strings.Contains(rule.Topics, source) {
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
