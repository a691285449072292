package console

import (
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestSubscriptionsAreCreated(t *testing.T) {
	v := openReal(t, nil)
	v.topic("calls", "a", "b")
	const path = "topics/calls/subscriptions"
	for name, c := range map[string]struct {
		form   string
		lag    int
		shared bool
	}{
		"all": {"", 2, false}, "new": {`,"from":"end"`, 0, false},
		"jobs": {`,"policy":{"max_attempts":3}`, 2, true}, "new-jobs": {`,"from":"end","policy":{}`, 0, true},
	} {
		v.do("POST", path, `{"name":"`+name+`"`+c.form+`}`)
		got := get[subscriptionView](v, "topics/calls/subscription?name="+name)
		require.EqualValues(t, c.lag, got.Lag, name)
		require.Equal(t, c.shared, got.Shared, name)
		require.Equal(t, "in_use", v.refusal("POST", path, `{"name":"`+name+`","policy":{}}`))
	}
	require.Equal(t, "invalid_name", v.refusal("POST", path, `{"name":"a b"}`))
	require.Equal(t, "invalid_request", v.refusal("POST", path, `{"name":"x","from":"now"}`))
	require.Equal(t, "forbidden", v.as("ann", `{"grant":[{"role":"observe"}]}`).refusal("POST", path, `{"name":"x"}`))
}

func TestKafkaGroupIsMoved(t *testing.T) {
	v := openReal(t, nil)
	v.topic("calls", "a", "b", "c", "d")
	const group = "billing/EU ü"
	path := "topics/calls/group/seek?name=" + url.QueryEscape(group)
	require.Equal(t, "not_found", v.refusal("POST", path, `{"to":"end"}`))
	_, err := v.client.Admin().ImportGroupOffsets(t.Context(), "calls", []client.GroupOffset{{Group: group, Offset: 1}})
	require.NoError(t, err)
	for _, step := range []struct {
		form string
		want int
	}{
		{`{"to":"end","dry_run":true}`, 1}, {`{"skip":1,"partition":0}`, 2}, {`{"to":"end"}`, 4}, {`{"to":"3"}`, 3}, {`{"to":"2020-01-01T00:00:00Z"}`, 0},
		{`{"to":"` + time.Now().UTC().Format(time.RFC3339Nano) + `"}`, 4}, {`{"to":"start"}`, 0},
	} {
		v.do("POST", path, step.form)
		offsets, err := v.client.Admin().GroupOffsets(t.Context(), "calls")
		require.NoError(t, err)
		require.EqualValues(t, step.want, offsets["calls"][0].Offset, step.form)
	}
	require.Equal(t, "invalid_request", v.refusal("POST", path, `{"to":"5"}`))
	require.Equal(t, "forbidden", v.as("ann", `{"grant":[{"role":"observe"}]}`).refusal("POST", path, `{"to":"end"}`))

	o := get[struct {
		Partitions int
		Internal   int `json:"internal_partitions"`
		Brokers    []brokerRow
	}](v, "overview")
	require.Equal(t, 1, o.Partitions)
	require.Positive(t, o.Internal)
	require.True(t, o.Brokers[0].Needed)
}

func TestAnEmptyDeadLetterTopicKeepsTheStoredOne(t *testing.T) {
	v := openReal(t, nil)
	v.topic("jobs")
	v.topic("failed")
	for _, step := range [][2]string{{":default", ""}, {"failed", "failed"}, {"", "failed"}, {":default", ""}} {
		v.do("PUT", queuePath, `{"dead_letter_topic":"`+step[0]+`"}`)
		require.Equal(t, step[1], get[subscriptionView](v, "topics/jobs/subscription?name=work").Policy.DeadLetterTopic, step)
	}
}
