package mqttdiff

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/bench/differential"
)

func TestTheManualListsThePermittedDifferences(t *testing.T) {
	require.LessOrEqual(t, len(Permitted), 8, "fix a difference instead of permitting it")
	Permitted.RequireListed(t, "../../docs/mqtt.md", "Differences from Mosquitto")
}

func TestOnlyListedDifferencesArePermitted(t *testing.T) {
	for _, c := range []struct {
		step, field, mosquitto, trunkline string
		want                              differential.Verdict
	}{
		{"publish to=#", "Disconnect[a]", "0x81", "0x90", differential.Tolerated},
		{"publish", "Disconnect[a]", "", "0x90", differential.Unlisted},
		{"subscribe to=$share/g/x qos=2", "Codes[a]", "[2]", "[1]", differential.Diverged},
		{"subscribe to=x qos=2", "Codes[a]", "[2]", "[1]", differential.Unlisted},
		{"connect", "ReleasedAfterExpiry[a]", "", "m1", differential.Tolerated},
		{"connect", "ReleasedAgain[m1][a]", "", "true", differential.Unlisted},
		{"publish to=x,z", "Delivered[a]", "m1 m2", "m2 m1", differential.Unlisted},
	} {
		d, stopped := compare(strings.Fields(c.step), differential.Answer{c.field: c.mosquitto}, differential.Answer{c.field: c.trunkline})
		require.Equal(t, c.want == differential.Unlisted, d != nil, c)
		require.Equal(t, c.want == differential.Diverged, stopped != nil, c)
	}
}
