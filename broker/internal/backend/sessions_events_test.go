package backend_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/backend/backendtest"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/state"
)

func TestOnlyAdministratorsWriteConnectionEvents(t *testing.T) {
	w := newWorld(t, func(cfg *backend.Config) { cfg.Sessions.EventsTopic = "t" })
	w.Govern(backendtest.EveryRole())
	for who, allowed := range map[string]bool{"": false, "publish": false, "manage": false, "administer": true} {
		_, err := w.backend.AuthorizeWrite(queue.PublishRequest{Kind: state.Forward, Identity: who, Topic: "t", Subscription: "billing", To: "t"})
		require.Equal(t, allowed, err == nil, "%s: %v", who, err)
	}
}
