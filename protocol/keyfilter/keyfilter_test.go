package keyfilter

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func pattern(text string) wire.KeyFilter {
	return wire.KeyFilter{Kind: wire.FilterPattern, Text: []byte(text)}
}

func matches(r batch.Record, filters ...wire.KeyFilter) bool {
	var m Matcher[int]
	m.Add(1, filters...)
	return m.Matches(&r)
}

func TestPatternsFollowMQTT(t *testing.T) {
	for text, keys := range map[string]struct{ yes, no []string }{
		"a/#":    {[]string{"a", "a/", "a/b", "a/b/c", "a/#"}, []string{"ab", "", "/a"}},
		"#":      {[]string{"", "a", "/", "a/$b"}, []string{"$SYS", "$SYS/a"}},
		"+":      {[]string{"", "a", "+"}, []string{"/a", "a/", "$a"}},
		"+/+":    {[]string{"/a", "a/", "a/$b"}, []string{"a", "a/b/c", "$a/b"}},
		"a/+/#":  {[]string{"a/b", "a/", "a/b/c"}, []string{"a"}},
		"$SYS/#": {[]string{"$SYS", "$SYS/a"}, []string{"SYS"}},
		"a/b":    {[]string{"a/b"}, []string{"a/+", "a/#", "a/b/"}},
	} {
		for _, key := range slices.Concat(keys.yes, keys.no) {
			require.Equal(t, slices.Contains(keys.yes, key), matches(batch.Record{Key: []byte(key)}, pattern(text)), "%q on %q", text, key)
		}
	}
	require.False(t, matches(batch.Record{}, pattern("#"), wire.KeyFilter{}, wire.KeyFilter{Kind: wire.FilterPrefix}), "no key")
	deep := strings.Repeat("+/", 100) + "+" // takes exponential time if a level "+" is also followed literally
	require.True(t, matches(batch.Record{Key: []byte(deep)}, pattern(deep)))
}

func TestReplyFilterMatchesTheCorrelationID(t *testing.T) {
	f := wire.KeyFilter{Kind: wire.FilterReply, Text: []byte("me-")}
	reply := func(key, value string) batch.Record {
		return batch.Record{Headers: []batch.HeaderField{{Key: key, Value: []byte(value)}}}
	}
	require.True(t, matches(reply(attr.CorrelationID, "me-1"), f))
	require.False(t, matches(reply(attr.CorrelationID, "you-1"), f))
	require.False(t, matches(reply("other", "me-1"), f))
	require.False(t, matches(batch.Record{Key: []byte("me-1")}, f))
}

func TestValidate(t *testing.T) {
	for _, text := range []string{"", "a#", "#/a", "a/#/", "a+", "+a", "a/+b/c", "##", strings.Repeat("a", protocol.MaxKeyBytes+1)} {
		require.ErrorIs(t, Validate(pattern(text)), protocol.ErrInvalidRequest, "%.20q", text)
	}
	require.NoError(t, Validate(wire.KeyFilter{Text: []byte("a#+")}, wire.KeyFilter{Kind: wire.FilterPrefix}, pattern("/+//#")))
	require.ErrorIs(t, Validate(wire.KeyFilter{Kind: 4}), &protocol.Error{Code: protocol.CodeUnsupported})
	require.ErrorIs(t, Validate(make([]wire.KeyFilter, protocol.MaxKeyFilters+1)...), &protocol.Error{Code: protocol.CodeLimitExceeded})

	most := slices.Repeat([]wire.KeyFilter{{Text: make([]byte, 1024-filterOverhead)}}, MaxBytes/1024)
	require.NoError(t, Validate(most...))
	require.ErrorIs(t, Validate(append(most, wire.KeyFilter{})...), &protocol.Error{Code: protocol.CodeLimitExceeded})
	name := strings.Repeat("n", protocol.MaxNameBytes)
	open := wire.ConsumeOpen{Subscription: name, Consumer: name, Keys: &wire.KeySelection{Filters: most}}
	require.LessOrEqual(t, len(open.Append(nil)), protocol.MaxConsumeOpenBytes)
}

func TestLiteralPrefix(t *testing.T) {
	for text, want := range map[string]string{"a/#": "a", "a/+/c": "a/", "#": "", "+/a": "", "a/b": "a/b", "/#": ""} {
		require.Equal(t, want, string(LiteralPrefix(pattern(text))), text)
	}
	require.Empty(t, LiteralPrefix(wire.KeyFilter{Kind: wire.FilterReply, Text: []byte("a")}))
}

// modelMatches is the definition of the three kinds of filters on keys.
func modelMatches(f wire.KeyFilter, key []byte) bool {
	if f.Kind != wire.FilterPattern {
		return bytes.HasPrefix(key, f.Text) && (f.Kind == wire.FilterPrefix || len(key) == len(f.Text))
	}
	want, have := strings.Split(string(f.Text), "/"), strings.Split(string(key), "/")
	if (want[0] == "+" || want[0] == "#") && strings.HasPrefix(have[0], "$") {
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

func TestMatcherAgreesWithAModel(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	text := func() []byte {
		levels := make([]string, 1+rnd.IntN(3))
		for i := range levels {
			levels[i] = []string{"", "a", "ab", "abc", "$a", "+", "+", "#"}[rnd.IntN(8)]
		}
		return []byte(strings.Join(levels, "/"))
	}
	var m Matcher[int]
	filters := make([][]wire.KeyFilter, 30)
	for range 3000 {
		s := rnd.IntN(len(filters))
		m.Remove(s, filters[s]...)
		filters[s] = nil
		for range rnd.IntN(4) {
			if f := (wire.KeyFilter{Kind: wire.FilterKind(rnd.IntN(3)), Text: text()}); Validate(f) == nil {
				filters[s] = append(filters[s], f)
			}
		}
		m.Add(s, filters[s]...)

		key, got, want := text(), make([]bool, len(filters)), make([]bool, len(filters))
		m.Match(&batch.Record{Key: key}, func(s int) { got[s] = true })
		for s := range filters {
			for _, f := range filters[s] {
				if modelMatches(f, key) {
					want[s] = true
					require.True(t, matches(batch.Record{Key: key}, Cover(f)...), "%q covers %q", f.Text, key)
				}
			}
		}
		require.Equal(t, want, got, "%q", key)
	}
	for s := range filters {
		m.Remove(s, filters[s]...)
	}
	for _, tree := range m.trees {
		require.Empty(t, tree.children, "removed filters leave no nodes")
	}
}

// A search through the subscribers of the filter would make this test take many seconds.
func TestAFleetSharesOneFilter(t *testing.T) {
	const fleet = 100_000
	var m Matcher[int]
	all := pattern("fleet/all")
	for s := range fleet {
		m.Add(s, all, all)
	}
	m.Add(-1, pattern("fleet/other")) // splits the node
	var got, want []int
	for s := range fleet {
		if s%1000 == 0 {
			want = append(want, s)
		} else {
			m.Remove(s, all, all)
		}
	}
	m.Match(&batch.Record{Key: all.Text}, func(s int) { got = append(got, s) })
	require.ElementsMatch(t, want, got)
}

func BenchmarkMatch(b *testing.B) {
	for _, n := range []int{10, 100_000} {
		b.Run(fmt.Sprint(n, " filters"), func(b *testing.B) {
			var m Matcher[int]
			for i := range n {
				m.Add(i, pattern(fmt.Sprintf("room/%d/+/#", i)))
			}
			r := &batch.Record{Key: fmt.Appendf(nil, "room/%d/user/typing", n/2)}
			b.ReportAllocs()
			for b.Loop() {
				m.Matches(r)
			}
		})
	}
}
