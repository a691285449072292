package console

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPrioritiesOfAnIdentityAreSetKeptAndRemoved(t *testing.T) {
	v := open(t, Config{Local: true})
	require.Equal(t, http.StatusOK, v.ask("POST", "/api/v1/identities", `{"name": "campaigns"}`, nil))
	for _, c := range []struct{ change, want string }{
		{`{"priorities": {"default": 0, "most_urgent": 0}}`, `{"default": 0, "most_urgent": 0}`},
		{`{"priorities": {"default": 28}}`, `{"default": 28, "most_urgent": 0}`},
		{`{"suspended": true}`, `{"default": 28, "most_urgent": 0}`},
		{`{"priorities": {"most_urgent": null}}`, `{"default": 28, "most_urgent": null}`},
	} {
		var got struct{ Priorities json.RawMessage }
		require.Equal(t, http.StatusOK, v.ask("PATCH", "/api/v1/identities/campaigns", c.change, &got), c.change)
		require.JSONEq(t, c.want, string(got.Priorities), c.change)
	}
	for _, wrong := range []string{"32", "255", "-1", "1.5", `"high"`} {
		var got struct{ Error string }
		require.Equal(t, http.StatusBadRequest, v.ask("PATCH", "/api/v1/identities/campaigns", `{"priorities": {"default": `+wrong+`}}`, &got), wrong)
		require.Contains(t, got.Error, "must be 0 (most urgent) to 31, or null")
	}
}
