package access

import (
	"testing"

	"github.com/stretchr/testify/require"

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
		require.Equal(t, c.reveals, table.ReaderOfCopyOnly("texts", "texts.dead") == "app", "%v", c.rules)
	}
}
