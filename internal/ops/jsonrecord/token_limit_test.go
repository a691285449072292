package jsonrecord

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

func TestReadRefusesCountlessHeadersButNotALargeValue(t *testing.T) {
	withHeaders := func(n int) []byte {
		return []byte(`{"value":"` + strings.Repeat("[", 1<<20) + `","header_list":[` +
			strings.Repeat(`{"key":"k","value":"v"},`, n-1) + `{"key":"k","value":"v"}]}`)
	}
	r, err := Read(withHeaders(protocol.MaxRecordHeaders))
	require.NoError(t, err)
	require.Len(t, r.Headers, protocol.MaxRecordHeaders)
	_, err = Read(withHeaders(100_000))
	require.ErrorContains(t, err, "more than 256 headers")
}
