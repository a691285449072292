package access

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func TestAWildcardMustNotRevealACopy(t *testing.T) {
	consume := func(topics string) wire.Rule { return wire.Rule{Role: protocol.RoleConsume, Topics: topics} }
	for _, c := range []struct {
		rules   []wire.Rule
		reveals bool
	}{
		{[]wire.Rule{consume("texts.*")}, true},
		{[]wire.Rule{{Role: protocol.RoleManage, Topics: "texts.d*"}}, true},
		{[]wire.Rule{{Role: protocol.RoleKafkaACL, Topics: "read:topic:texts.*"}}, true},
		{[]wire.Rule{{Role: protocol.RoleConsume, Topics: "texts.*", KeyPrefix: "ch/"}}, true},
		{[]wire.Rule{consume("texts.*"), consume("texts")}, false},
		{[]wire.Rule{consume("texts*")}, false},
		{[]wire.Rule{consume("texts.dead"), consume("texts.dead*"), consume("texts.in*")}, false},
		{[]wire.Rule{{Role: protocol.RolePublish, Topics: "texts.*"}}, false},
	} {
		table := &Table{On: true, records: []*Record{{Identity: wire.Identity{Name: "app", Rules: c.rules}}}}
		require.Equal(t, c.reveals, table.ReaderOfCopyOnly("texts", "texts.dead", false) == "app", "%v", c.rules)
	}
}

func TestDefaultDeadLettersHaveTheReadersOfTheirSource(t *testing.T) {
	for rule, reads := range map[wire.Rule]bool{
		{Role: protocol.RoleConsume, Topics: "texts"}:                        true,
		{Role: protocol.RoleManage, Topics: "texts"}:                         true,
		{Role: protocol.RoleKafkaACL, Topics: "read:topic:texts"}:            true,
		{Role: protocol.RoleConsume, Topics: "*"}:                            true,
		{Role: protocol.RoleConsume, Topics: "texts.dead"}:                   true,
		{Role: protocol.RoleConsume, Topics: "texts.dead", KeyPrefix: "ch/"}: true,
		{Role: protocol.RolePublish, Topics: "texts"}:                        false,
		{Role: protocol.RoleConsume, Topics: "texts.*"}:                      false,
		{Role: protocol.RoleManage, Topics: "texts.*"}:                       false,
		{Role: protocol.RoleKafkaACL, Topics: "read:topic:texts.*"}:          false,
		{Role: protocol.RoleConsume, Topics: "texts.*", KeyPrefix: "ch/"}:    false,
	} {
		r := newRights("app", []wire.Rule{rule})
		r.sources = func(topic string) string { return map[string]string{"texts.dead": "texts"}[topic] }
		some := r.Scope(keyscope.Use{Role: protocol.RoleConsume, Topic: "texts.dead"}) != nil
		require.Equal(t, reads, some || r.May(protocol.RoleConsume, "texts.dead", ""), "%v", rule)
		require.False(t, !reads && r.covers(wire.Rule{Role: protocol.RoleConsume, Topics: "texts.dead"}), "%v can grant it", rule)
	}
}
