package backend

import (
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol/wire"
)

func TestEveryRequestHasOneRow(t *testing.T) {
	requests := reflect.TypeFor[wire.Request]()
	for f := range requests.Fields() {
		t.Run(f.Name, func(t *testing.T) {
			kind := requestKinds[f.Type]
			require.NotNil(t, kind, "add a row to requestTable")
			require.Equal(t, snakeCase(f.Name), kind.name, "each request needs a message type of its own")
			answer, _ := reflect.TypeFor[wire.Response]().FieldByName(f.Name)
			r := reflect.ValueOf(kind.requestRow)
			require.Equal(t, answer.Type, r.FieldByName("serve").Type().Out(0), "the answer must fit wire.Response")
			has := func(column string) bool { return !r.FieldByName(column).IsZero() }
			require.NotEqual(t, has("allow"), has("check"), "a row needs either allow or check")
			require.True(t, has("serve") || has("serveAs"), "a row needs a handler")
			require.True(t, has("audit") || !has("confirm"), "a change to the metadata must be audited")
		})
	}
	require.Len(t, requestTable, requests.NumField(), "a request has several rows")
}
