package console

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
	"github.com/trunkline/trunkline/protocol"
)

// TestPagesOfRecords: page after page brings each record once and in order, whichever way it goes and however partitions are merged.
func TestPagesOfRecords(t *testing.T) {
	v := open(t, Config{Local: true})
	require.Equal(t, 200, v.ask("POST", "/api/v1/topics", `{"name":"calls","partitions":4,"replicas":1}`, nil))
	const all = 42
	for i := range all { // the last partition stays empty
		body := fmt.Sprintf(`{"partition":%d,"key":"k%d","value":"%d"}`, []int{0, 0, 1, 2, 0}[i%5], i%7, i)
		require.Equal(t, 200, v.ask("POST", "/api/v1/topics/calls/records", body, nil))
	}
	for query, want := range map[string]int{
		"from=start": all, "from=end": all, "from=2000-01-01T00:00:00Z": all, "from=start&key=k3": all / 7, "from=end&key=k3": all / 7,
		"from=end&key=none": 0, "from=1000": 0,
	} {
		var got []recordRow
		for resume, pages := "", 0; pages == 0 || resume != ""; pages++ {
			require.Less(t, pages, all, query)
			var r records
			require.Equal(t, 200, v.ask("GET", "/api/v1/topics/calls/records?limit=4&"+query+"&resume="+resume, "", &r), query)
			require.LessOrEqual(t, len(r.Records), 4)
			got, resume = append(got, r.Records...), r.Next
		}
		require.Len(t, got, want, query)
		if strings.HasPrefix(query, "from=end") {
			slices.Reverse(got)
		}
		next := map[protocol.Partition]protocol.Offset{}
		for i, r := range got {
			require.GreaterOrEqual(t, r.Offset, next[r.Partition], query)
			require.False(t, r.Appended.Before(got[max(0, i-1)].Appended), query)
			next[r.Partition] = r.Offset + 1
		}
	}
}

// TestLongRecordsAreCut between two letters, and in key and headers too.
func TestLongRecordsAreCut(t *testing.T) {
	var m client.Message
	m.Key, m.Value = []byte("abc"), []byte("€€€")
	m.Headers = []client.Header{{Key: "a", Value: []byte{0xff, 1, 2, 3, 4}}, {Key: "b"}}
	r := newRecordRow(&m, 7)
	require.True(t, r.Cut)
	require.Equal(t, "€€", *r.Value)
	require.Equal(t, []headerRow{{Name: "a", RawValue: []byte{0xff, 1, 2}}}, r.Headers)
	require.False(t, newRecordRow(&m, 10).Cut)
}

func TestLastRecordsReachBackAcrossAGap(t *testing.T) {
	b := clienttest.New(t)
	c := b.Connect(t)
	_, err := c.Admin().CreateTopic(t.Context(), "calls", client.TopicSpec{})
	require.NoError(t, err)
	for range 50 {
		_, err = c.Publish(t.Context(), "calls", client.Record{})
		require.NoError(t, err)
	}
	require.NoError(t, c.Close(t.Context()))
	b.Backup(t)()
	v := openOn(t, b, Config{Local: true})
	require.Equal(t, 200, v.ask("POST", "/api/v1/topics/calls/records", `{"value":"new"}`, nil))
	var r records
	require.Equal(t, 200, v.ask("GET", "/api/v1/topics/calls/records?limit=3&from=end", "", &r))
	require.EqualValues(t, 3, r.Looked)
	require.EqualValues(t, 48, r.Records[2].Offset)
	var topic topicView
	require.Equal(t, 200, v.ask("GET", "/api/v1/topics/calls", "", &topic))
	require.EqualValues(t, 51, topic.Records)
}

func TestASearchByKeyLeavesTheOtherRecordsWithTheBrokers(t *testing.T) {
	v := openReal(t, nil)
	v.c.searchBytes = 1000
	v.topic("calls")
	const all = 3000
	list := slices.Repeat([]string{`{"key":"other","value":"x"}`}, all)
	for _, i := range []int{0, 1500, all - 2} {
		list[i] = `{"key":"+41","value":"x"}`
	}
	v.do("POST", "topics/calls/records/batch", `{"records":[`+strings.Join(list, ",")+`]}`)
	for _, from := range []string{"start", "end", "2000-01-01T00:00:00Z"} {
		page := get[records](v, "topics/calls/records?key=%2B41&from="+from)
		require.ElementsMatch(t, []protocol.Offset{0, 1500, all - 2}, mapRows(page.Records, func(r recordRow) protocol.Offset { return r.Offset }), from)
		require.Empty(t, page.Next, from)
		require.Equal(t, all, page.Looked, from)
	}
	require.Zero(t, get[records](v, "topics/calls/records?key=%2B41&from=2999-01-01T00:00:00Z").Looked)
}
