package console

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/ops/alarm"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// The in-memory broker has no statistics, like a broker of an earlier release.
func TestListsAreSortedAcrossPages(t *testing.T) {
	for name, start := range map[string]func(*testing.T) *realCluster{
		"current": func(t *testing.T) *realCluster { return openReal(t, nil) },
		"earlier": func(t *testing.T) *realCluster { return &realCluster{testUser: open(t, Config{Local: true})} },
	} {
		t.Run(name, func(t *testing.T) {
			v := start(t)
			for i := range pageSize {
				v.topic(fmt.Sprint("a", i))
			}
			v.topic("y", "1")
			v.topic("z", "1", "2", "3")
			v.do("PUT", "topics/y/subscriptions/near", "{}")
			v.do("PUT", "topics/z/subscriptions/far", "{}")
			topics := get[topicList](v, "topics?sort=-records")
			require.Equal(t, []any{pageSize + 2, "z", "y", "a0"}, []any{topics.Total, topics.Topics[0].Name, topics.Topics[1].Name, topics.Topics[2].Name})
			require.Len(t, get[topicList](v, "topics?from=50").Topics, 2)
			require.Zero(t, get[topicList](v, "topics?kind=bucket").Total)
			rows := get[subscriptionList](v, "subscriptions?sort=-lag&kind=shared&brief=true").Subscriptions
			require.Equal(t, []string{"far 3", "near 1"}, mapRows(rows, func(s subscriptionRow) string { return fmt.Sprint(s.Subscription, " ", s.Lag) }))
			require.Equal(t, "invalid_request", v.refusal("GET", "topics?sort=size", ""))
			require.Equal(t, "topic_not_found", v.refusal("GET", "subscriptions?topic=none", ""))
		})
	}
}

func TestSearchStopsAtItsBudgetAndMissesNothing(t *testing.T) {
	v := &realCluster{testUser: open(t, Config{Local: true})}
	v.c.searchBytes = 1000
	values := slices.Repeat([]string{strings.Repeat("x", 100)}, 300)
	values[0], values[150], values[299] = "ZÜRICH", "to Zürich", "zürich!"
	v.topic("calls", values...)
	for _, from := range []string{"start", "end"} {
		path := "topics/calls/records?contains=z%C3%BCrich&from=" + from
		page := get[records](v, path)
		require.Equal(t, "bytes", page.Stopped)
		found := page.Records
		for n := 0; page.Next != "" && n < len(values); n++ {
			page = get[records](v, path+"&resume="+page.Next)
			found = append(found, page.Records...)
		}
		require.Empty(t, page.Stopped)
		require.ElementsMatch(t, []protocol.Offset{0, 150, 299}, mapRows(found, func(r recordRow) protocol.Offset { return r.Offset }))
	}
	v.do("POST", "topics/calls/records", `{"value":"later","deliver_at":"2100-01-01T00:00:00Z"}`)
	require.Equal(t, []string{"la"}, mapRows(get[records](v, "topics/calls/records?scheduled=true&max_bytes=2").Records, func(r recordRow) string { return *r.Value }))
}

func TestTenantSeesOnlyItsOwn(t *testing.T) {
	v := openReal(t, nil)
	v.topic("other", "secret")
	v.do("PUT", "topics/other/subscriptions/work", "{}")
	acme := v.as("acme", `{"grant":[{"role":"manage","topics":"acme.*"}],"quota":{"records_per_second":1}}`)
	acme.topic("acme.calls", "1", "2", "3")
	require.Equal(t, []string{"records_per_second"}, get[identityView](acme, "identities/acme").Usage[0].Reached)
	require.True(t, slices.ContainsFunc(get[struct{ Causes []alarm.RootCause }](v, "overview").Causes, func(c alarm.RootCause) bool { return c.ID() == "identity/acme/quota_reached" }))
	require.Equal(t, "forbidden", acme.refusal("PATCH", "identities/acme", `{"quota":{"records_per_second":0}}`))
	v.do("PATCH", "identities/acme", `{"quota":{"records_per_second":0}}`)
	require.Empty(t, get[identityView](v, "identities/acme").Usage[0].Reached)

	require.Equal(t, 1, get[topicList](acme, "topics").Total)
	require.Zero(t, get[subscriptionList](acme, "subscriptions").Total)
	require.Equal(t, permissions{Managed: []string{"acme.*"}}, get[permissions](acme, "permissions?topic=other"))
	require.Equal(t, permissions{true, true, true, true, []string{"acme.*"}}, get[permissions](acme, "permissions?topic=acme.calls&subscription=s"))
	require.Equal(t, "forbidden", acme.refusal("GET", "history", ""))
	require.Equal(t, "topic_not_found", acme.refusal("GET", "topics/other/history", ""))
	require.Equal(t, "topic_not_found", acme.refusal("GET", "topics/other/dead-letters", ""))
}

func TestSearchSeesThroughJSONEscapes(t *testing.T) {
	m := &client.Message{Record: client.Record{
		Value: []byte(`{"to":"Z\u00dcrich \ud83d\udcde a\/b \u003c"}`), Headers: []client.Header{{Key: attr.OriginOffset, Value: []byte("4711")}},
	}}
	for text, found := range map[string]bool{"züRich": true, "📞 a/b <": true, `\u00dc`: true, "zürich!": false, "4711": false} {
		require.Equal(t, found, new(containing(text)).matches(m), text)
	}
}
