package mqtt

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/listener/mqtt/packet"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

func newMapping(t testing.TB, rules ...string) *Mapping {
	m, err := NewMapping("mqtt")
	require.NoError(t, err)
	for _, r := range rules {
		require.NoError(t, m.AddRule(r))
	}
	return m
}

func TestRulesThatAreRefused(t *testing.T) {
	m := newMapping(t, "a/{key}=a", "b/{key}=b.retained")
	for _, rule := range []string{
		"c/{key}", "c=c", "c{key}=c", "{key}/{key}=c", "+/{key}=c", "{key}/#=c", "$share/{key}=c", "c/{key}=", "c/{key}=c/d",
		"c/{key}=mqtt", "c/{key}=a", "c/{key}=a.retained", "c/{key}=b", "c/{key}=__mqtt_sessions", "c/{key}=" + strings.Repeat("c", 245),
		"c/{key}/{unit}=c", " c/{key}=c", "c/{key}/d =c", "a/{key}=c", "a/{key}/d=c", "a/d/{key}=c",
	} {
		require.Error(t, m.AddRule(rule), rule)
	}
}

func TestRequiredTargets(t *testing.T) {
	m := newMapping(t, "meters/{key}/reading=readings", "chat/staff/{key}=staff", "chat/{key}=chat")
	for filter, want := range map[string]string{
		"meters/7/reading":  "readings:7!",
		"meters/$7/reading": "mqtt:meters/$7/reading!",
		"meters/+/reading":  "readings:+! mqtt:meters/+/reading",
		"meters/7/+":        "readings:7 mqtt:meters/7/+",
		"chat/room/#":       "chat:room/#!",
		"chat/staff/+":      "staff:+! chat:staff/+",
		"chat/#":            "staff:# chat:#! mqtt:chat/#",
		"#":                 "readings:+ staff:# chat:# mqtt:#",
	} {
		var got []string
		for _, target := range m.targets(filter) {
			got = append(got, target.Topic+":"+target.Pattern+map[bool]string{true: "!"}[target.Required])
		}
		require.Equal(t, want, strings.Join(got, " "), filter)
	}
}

// naiveMatch is the specification's definition of a match.
func naiveMatch(filter, name string) bool {
	want, have := strings.Split(filter, "/"), strings.Split(name, "/")
	if (want[0] == "+" || want[0] == "#") && strings.HasPrefix(name, "$") {
		return false
	}
	for i, level := range want {
		if level == "#" {
			return true
		}
		if i == len(have) || level != "+" && level != have[i] {
			return false
		}
	}
	return len(want) == len(have)
}

func TestMappingAgreesWithANaiveMatcher(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	levels := func(least, most int, choices ...string) (out []string) {
		choices = append(choices, "a", "a", "b", "", "$c")
		for range least + rnd.IntN(most-least+1) {
			out = append(out, choices[rnd.IntN(len(choices))])
		}
		return out
	}
	mapped := 0
	for range 300 {
		var rules []string
		m := newMapping(t)
		for i := range rnd.IntN(4) {
			rule := fmt.Sprint(strings.Join(append(append(levels(0, 2), placeholder), levels(0, 2)...), "/"), "=t", i)
			if err := m.AddRule(rule); err != nil {
				require.ErrorContains(t, err, "would never apply")
				continue
			}
			rules = append(rules, rule)
		}
		for range 30 {
			filter := strings.Join(levels(1, 4, "+", "+", "+", "#", "#"), "/")
			if !packet.ValidFilter(filter) {
				continue
			}
			targets := map[string]backend.SubscriptionTarget{}
			for _, target := range m.targets(filter) {
				require.NoError(t, keyfilter.Validate(wire.KeyFilter{Kind: wire.FilterPattern, Text: []byte(target.Pattern)}))
				require.NotContains(t, targets, target.Topic)
				targets[target.Topic] = target
			}
			for range 30 {
				name := strings.Join(levels(1, 4), "/")
				topic, key := m.locate([]byte(name))
				back, valid := m.appendName(nil, topic, key)
				target, selected := targets[topic]
				if string(back) != name || valid != (name != "") || naiveMatch(filter, name) != (selected && naiveMatch(target.Pattern, string(key))) {
					t.Fatalf("rules %q, filter %q: %q is %q in %s, and leads back to %q; targets %v", rules, filter, name, key, topic, back, targets)
				}
				if topic != "mqtt" && naiveMatch(filter, name) {
					mapped++
				}
			}
		}
	}
	require.Greater(t, mapped, 1000)
}
