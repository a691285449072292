package console

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMQTTSessionRequests(t *testing.T) {
	v := open(t, Config{Local: true})
	var list map[string]any
	require.Equal(t, 200, v.ask("GET", "/api/v1/mqtt/sessions?state=offline", "", &list))
	require.Equal(t, map[string]any{"sessions": []any{}, "next": "", "unavailable": []any{}}, list)
	var wrong problem
	require.Equal(t, 404, v.ask("GET", "/api/v1/mqtt/session?id=a%2520b", "", &wrong))
	require.Contains(t, wrong.Error, `no session "a b"`)
	require.Equal(t, 404, v.ask("POST", "/api/v1/mqtt/session/delete", `{"id":"..","discard_will":true}`, &wrong))
	require.Contains(t, wrong.Error, `no session ".."`)
	for _, path := range []string{"sessions?state=gone", "sessions?prefix=%25", "sessions?resume=%25", "session"} {
		require.Equal(t, 400, v.ask("GET", "/api/v1/mqtt/"+path, "", nil), path)
	}
	require.Equal(t, 400, v.ask("POST", "/api/v1/mqtt/session/delete", `{}`, nil))
}
