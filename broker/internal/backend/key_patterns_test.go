package backend_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// matching returns the rules to publish and consume the keys of topic t that match one of the patterns.
func matching(patterns ...string) (rules []wire.Rule) {
	for _, p := range patterns {
		rules = append(rules, wire.Rule{Role: protocol.RolePublish, Topics: "t", KeyPattern: p}, wire.Rule{Role: protocol.RoleConsume, Topics: "t", KeyPattern: p})
	}
	return rules
}

func TestPublishingWithinPatterns(t *testing.T) {
	w := newLimitedWorld(t)
	w.Govern(map[string][]wire.Rule{"ann": matching("meters/{identity}/+", "{identity}/#")})
	w.backend.Recheck()
	p := w.connect("ann").producer()
	require.NoError(t, checkBatchOf(t, p, recordWith("meters/ann/power"), recordWith("ann", attr.OwnsPrefix, "ann/")))
	for _, r := range []batch.Record{
		recordWith(""), recordWith("meters/ann"), recordWith("meters/ann/a/b"), recordWith("meters/bob/power"), recordWith("anna"),
		recordWith("ann", attr.OwnsPrefix, "ann"), recordWith("ann", attr.OwnsPrefix, "meters/ann/"),
	} {
		require.ErrorContains(t, checkBatchOf(t, p, recordWith("ann/0"), r), `only for keys that match "ann/#" or "meters/ann/+"`, "%q", r)
	}
	require.ErrorContains(t, checkBatchOf(t, p, recordWith("$object/ann/f")), "objects need a rule with a key prefix")
}

func TestTransactionsWithinPatterns(t *testing.T) {
	w := newLimitedWorld(t)
	w.Govern(map[string][]wire.Rule{"ann": matching("+/{identity}")})
	ann := w.connect("ann")
	for key, want := range map[string]protocol.Code{"a/ann": protocol.CodeInvalidRequest, "a/bob": protocol.CodeForbidden} {
		b := batch.NewBuilder(batch.None)
		require.NoError(t, b.Add(recordWith(key)))
		raw, err := b.Build(nil, 0, 0, 0)
		require.NoError(t, err)
		for _, part := range []wire.TransactionPart{{Topic: 1, Batches: [][]byte{raw}}, {Topic: 1, Checks: []wire.KeyCheck{{Key: []byte(key)}}}} {
			// The repeated part ends a permitted commit before it needs a coordinator.
			commit := &wire.CommitTransaction{Session: 1, Sequence: 1, Parts: []wire.TransactionPart{part, part}}
			require.Equal(t, want, ann.request(&wire.Request{CommitTransaction: commit}).Error.Code, key)
		}
	}
}

func TestFiltersAreNarrowedToPatterns(t *testing.T) {
	w := newLimitedWorld(t)
	w.Govern(map[string][]wire.Rule{"ann": matching("+/1", "{identity}")})
	ann := w.connect("ann")
	const all = "ann ann/1 anna/1 bob/1 room/1"
	for _, c := range []struct {
		kind                wire.FilterKind
		text, want, refusal string
	}{
		{wire.FilterPrefix, "", all, ""}, {wire.FilterPattern, "#", all, ""}, {wire.FilterPattern, "ann/#", "ann ann/1", ""},
		{wire.FilterPrefix, "bob/", "bob/1", ""}, {wire.FilterExact, "bob/1", "bob/1", ""}, {wire.FilterExact, string(keyfilter.Nothing().Text), "", ""},
		{wire.FilterExact, "ann/2", "", "not permitted"}, {wire.FilterPattern, "+/2", "", "not permitted"},
		{wire.FilterPrefix, "$object/", "", "objects need"}, {wire.FilterPrefix, "an", "", "cannot be narrowed"},
	} {
		for _, latest := range []bool{false, true} {
			got, err := ann.delivered(wire.ConsumeOpen{Keys: &wire.KeySelection{Latest: latest, Filters: []wire.KeyFilter{{Kind: c.kind, Text: []byte(c.text)}}}})
			require.Equal(t, c.want, got, c)
			if c.refusal == "" {
				require.NoError(t, err, c)
			} else {
				require.ErrorContains(t, err, c.refusal, c)
			}
		}
	}
	got, err := ann.delivered(wire.ConsumeOpen{Keys: &wire.KeySelection{}})
	require.NoError(t, err)
	require.Equal(t, all, got)
}

// listed returns the keys of a list up to its end or refusal. No page may continue at a key that is not listed.
func listed(t *testing.T, ask func(wire.KeyRequest) wire.KeyResponse, prefix string) (text, refusal string) {
	var keys []string
	for page := (wire.KeyResponse{More: true}); page.More; {
		require.NotRegexp(t, "secret|hidden", string(page.Resume))
		page = ask(wire.KeyRequest{Op: wire.KeyList, Key: []byte(prefix), From: page.Resume, Limit: 1})
		for _, e := range page.Entries {
			keys = append(keys, string(e.Key))
		}
		refusal = page.Message
	}
	return strings.Join(keys, " "), refusal
}

func TestGetsAndListsWithinPatterns(t *testing.T) {
	w := newLimitedWorld(t)
	for want, rules := range map[string][]wire.Rule{
		"ann/1 anna/1 bob/1 room/1": matching("+/1"),
		"ann ann/1 ann/2":           matching("ann/#", "ann/+"),
		"ann ann/2 room/1":          append(matching("ann", "+/2"), limitedTo("room/")...),
		"ann anna/1":                matching("ann", "anna/+", "sec"),
	} {
		w.Govern(map[string][]wire.Rule{"ann": rules})
		ask := w.connect("ann").keyRequests()
		got, refusal := listed(t, ask, "")
		require.Equal(t, want, got, refusal)
		for _, key := range storedKeys {
			found := ask(wire.KeyRequest{Op: wire.KeyGet, Key: []byte(key)})
			require.Equal(t, strings.Contains(" "+want+" ", " "+key+" "), found.Code != protocol.CodeForbidden, "%s of %s", key, want)
		}
	}
}

func TestAListNeverContinuesAtAHiddenKey(t *testing.T) {
	w := newLimitedWorld(t)
	w.Govern(map[string][]wire.Rule{"ann": matching("+/+/power")})
	for prefix, count := range map[string]int{"a/1": 6000, "a/2": 6000, "b/1": 10_001} {
		records := []batch.Record{{Key: []byte(prefix + "/power")}, {Key: []byte(prefix[:2] + "0/power")}}
		for i := range count {
			records = append(records, batch.Record{Key: fmt.Appendf(nil, "%s/hidden%d", prefix, i)})
		}
		for i := range records {
			records[i].Value = []byte("v")
		}
		w.Partitions[tp0].Write(records...)
	}
	ask := w.connect("ann").keyRequests()
	got, refusal := listed(t, ask, "a/")
	require.Equal(t, "a/0/power a/1/power a/2/power", got, refusal)
	got, refusal = listed(t, ask, "b/")
	require.Equal(t, "b/0/power", got)
	require.Contains(t, refusal, "use a longer prefix or a watch")
}

func TestLosingAPatternEndsTheStream(t *testing.T) {
	for name, c := range map[string]struct {
		before, after []wire.Rule
		ends          bool
	}{
		"narrowed":    {matching("a/#"), matching("a/+"), true},
		"from prefix": {limitedTo("a/"), matching("a/+"), true},
		"to prefix":   {matching("a/+"), limitedTo("a/"), false},
		"split":       {matching("a/#"), matching("a", "a/+/#"), false},
	} {
		w := newWorld(t, nil)
		w.Govern(map[string][]wire.Rule{"ann": c.before})
		reader := w.connect("ann")
		grant, err := reader.Consume(wire.ConsumeOpen{Topic: 1, Keys: &wire.KeySelection{}})
		require.NoError(t, err)
		w.Govern(map[string][]wire.Rule{"ann": c.after})
		w.backend.Recheck()
		require.Equal(t, c.ends, len(reader.disconnected) == 1, name)
		grant.Close(nil)
	}
}
