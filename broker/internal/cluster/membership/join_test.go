package membership

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnet"
)

func TestRequestsToJoinAreChecked(t *testing.T) {
	m := &Manager{}
	for text, want := range map[string]string{
		"nonsense":               "cannot decode",
		`{"raft": "nowhere"}`:    "host:port",
		`{"raft": "0.0.0.0:17"}`: "cannot be dialled",
		`{"raft": "host:0"}`:     "port 0",
	} {
		var answer joinResponse
		require.NoError(t, json.Unmarshal(m.OnJoin(t.Context(), raftnet.PeerHello{Broker: 4}, []byte(text)), &answer))
		require.False(t, answer.Code.Retryable())
		require.Contains(t, answer.Message, want)
		require.Empty(t, answer.Brokers)
	}
}
