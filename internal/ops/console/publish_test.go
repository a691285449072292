package console

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/client"
)

func TestARefusalDoesNotHideAnUnknownOutcome(t *testing.T) {
	refusal := &httpError{http.StatusForbidden, "forbidden", "the right has ended"}
	for outcome, want := range map[client.Outcome]int{client.Unknown: http.StatusServiceUnavailable, client.NotAppended: http.StatusForbidden} {
		status, _ := problemOf(withOutcome(refusal, &client.PublishError{Outcome: outcome, Err: client.ErrForbidden}))
		require.Equal(t, want, status)
	}

	for failure, want := range map[error]int{client.ErrSettlementUnknown: http.StatusServiceUnavailable, errRefused: http.StatusUnauthorized} {
		status, _ := problemOf(withOutcome(errRefused, failure))
		require.Equal(t, want, status)
	}

	results := []publishResult{{Outcome: "published"}, {Outcome: "unknown"}}
	var batch batchError
	require.ErrorAs(t, withOutcome(refusal, batchError{client.ErrForbidden, results}), &batch)
	require.Equal(t, results, batch.results)
	status, _ := problemOf(batch)
	require.Equal(t, http.StatusServiceUnavailable, status)
}
