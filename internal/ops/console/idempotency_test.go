package console

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestARepeatedIdempotencyKeyPublishesNothing(t *testing.T) {
	const two = `{"records":[{"value":"b"},{"value":"c"}]}`
	v := openReal(t, nil)
	v.topic("calls")
	for path, body := range map[string]string{"records": `{"value":"a"}`, "records/batch": two} {
		v.header.Set("Idempotency-Key", path)
		var first, second any
		require.Equal(t, 200, v.ask("POST", "/api/v1/topics/calls/"+path, body, &first))
		require.Equal(t, 200, v.ask("POST", "/api/v1/topics/calls/"+path, body, &second))
		require.Equal(t, first, second)
	}
	for _, key := range []string{"", strings.Repeat("k", 256), "records"} {
		v.header.Set("Idempotency-Key", key)
		require.Equal(t, "invalid_request", v.refusal("POST", "topics/calls/records/batch", two))
	}
	require.Len(t, get[records](v, "topics/calls/records").Records, 3)
}
