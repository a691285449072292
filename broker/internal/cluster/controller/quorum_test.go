package controller

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/protocol"
)

// A late ping can cost the majority for a moment without any change being reported, and refused publishes wake no replica.
func TestQuiescentReplicaRegainsItsQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.meta.catchUp()
		r.meta.register(3)
		shard := r.meta.create("a", 1, 3).Partitions[0].Shard
		r.start(r.config())
		defer r.c.Close()
		r.host.mu.Lock()
		r.host.idle = true
		r.host.mu.Unlock()

		r.c.UpdateQuorum(func([]protocol.BrokerID) bool { return false })
		r.c.UpdateActiveQuorum(func([]protocol.BrokerID) bool { return false })
		require.False(t, r.host.replica(shard).quorum)
		r.c.UpdateActiveQuorum(func([]protocol.BrokerID) bool { return true })
		require.True(t, r.host.replica(shard).quorum)
		r.c.UpdateActiveQuorum(func([]protocol.BrokerID) bool {
			t.Error("a quiescent replica with a quorum was looked at")
			return true
		})
	})
}
