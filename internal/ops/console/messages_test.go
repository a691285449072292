package console

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/clienttest"
)

func TestMessageRequests(t *testing.T) {
	b := clienttest.New(t)
	v := openOn(t, b, Config{Local: true})
	require.Equal(t, 200, v.ask("POST", "/api/v1/topics", `{"name":"texts","partitions":1,"replicas":1}`, nil))
	_, err := b.Connect(t).Worker(t.Context(), "texts", "delivery")
	require.NoError(t, err)
	due := time.Now().Add(time.Hour).UTC().Truncate(time.Second)
	var receipt struct{ ID client.MessageID }
	require.Equal(t, 200, v.ask("POST", "/api/v1/topics/texts/records", `{"key":"k","value":"x","deliver_at":"`+due.Format(time.RFC3339)+`"}`, &receipt))
	var found records
	require.Equal(t, 200, v.ask("GET", "/api/v1/topics/texts/records", "", &found))
	require.Equal(t, receipt.ID, found.Records[0].ID)

	path, later := "/api/v1/topics/texts/messages/"+receipt.ID.String(), `{"deliver_at":"`+due.Add(time.Hour).Format(time.RFC3339)+`"}`
	require.Equal(t, 400, v.ask("POST", path+"/reschedule", `{}`, nil))
	require.Equal(t, 200, v.ask("POST", path+"/reschedule", later, nil))
	var view messageView
	require.Equal(t, 200, v.ask("GET", path, "", &view))
	require.Equal(t, "scheduled", view.Statuses[0].State)
	require.Equal(t, due.Add(time.Hour), view.Statuses[0].DeliverAt)

	require.Equal(t, 404, v.ask("POST", path+"/cancel", `{"subscription":"other"}`, nil))
	require.Equal(t, 200, v.ask("POST", path+"/cancel", `{"subscription":"delivery"}`, nil))
	for _, params := range []string{"id=" + receipt.ID.String(), "key=k&since=2020-01-01T00:00:00Z"} {
		var traced traceList
		require.Equal(t, 200, v.ask("GET", "/api/v1/topics/texts/traces?"+params, "", &traced))
		require.Len(t, traced.Traces, 1)
		require.Equal(t, "cancelled", traced.Traces[0].Steps[0].Outcome)
	}
	require.Equal(t, 200, v.ask("GET", "/api/v1/topics/texts/traces?key=other", "", new(traceList)))
	require.Equal(t, 400, v.ask("GET", "/api/v1/topics/texts/traces?key=k&until=noon", "", nil))
	require.Equal(t, 400, v.ask("GET", "/api/v1/topics/texts/traces", "", nil))
	var wrong problem
	require.Equal(t, 409, v.ask("POST", path+"/reschedule", later, &wrong))
	require.Equal(t, "too_late", wrong.Code)
	require.Equal(t, 404, v.ask("GET", path+"7", "", &wrong))
	require.Equal(t, "message_not_found", wrong.Code)
	require.Equal(t, 400, v.ask("GET", path+"x", "", nil))
}
