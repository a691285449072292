package raftnode

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
)

// disk returns where the journal and the state machines of a broker are.
func (c *cluster) disk(id protocol.BrokerID) storefs.FS {
	if c.disks == nil {
		return storefs.OS
	}
	if c.disks[id] == nil {
		c.disks[id] = storefs.NewMem()
		require.NoError(c.t, c.disks[id].MkdirAll(c.dir))
	}
	return c.disks[id]
}

// cutPower ends all brokers, and what they had not synced is lost.
func (c *cluster) cutPower() {
	c.t.Helper()
	for id := range c.disks {
		c.crashDisk(id)
	}
	for id := range c.addrs {
		c.kill(id)
	}
}

// crashDisk leaves a broker's next start only what is synced now.
func (c *cluster) crashDisk(id protocol.BrokerID) {
	c.t.Helper()
	disk := c.disks[id]
	journals, err := filepath.Glob(filepath.Join(c.dir, "raft*", "*", "*"))
	require.NoError(c.t, err)
	for _, dir := range journals { // Dragonboat made them on the real disk, and synced their names
		for dir != filepath.Dir(dir) {
			dir = filepath.Dir(dir)
			_ = disk.SyncDir(dir) // those of other brokers are not there
		}
	}
	c.disks[id] = disk.CrashClone(nil)
}

// TestMovedShardLeadsAfterAPowerCut: a replica was moved, its old one is erased, nothing was written since, and the power
// fails. The voters that come back are a majority of those after the move, and not of those before it.
func TestMovedShardLeadsAfterAPowerCut(t *testing.T) {
	for name, founders := range map[string]protocol.BrokerID{"one voter": 1, "two of three voters": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newClusterOf(t, t.TempDir(), founders+1, founders)
			c.disks = map[protocol.BrokerID]*storefs.Mem{}
			for id := range founders {
				c.start(id + 1)
			}
			one, last := c.brokers[1], founders+1
			c.write(1, 3)
			c.grow(c.open(last), joined(last, 1))
			c.write(2, 3)
			c.removeReplica(1)
			c.erase(one, 1)
			for id := protocol.BrokerID(2); id <= last; id++ {
				b := c.brokers[id]
				require.Eventually(t, func() bool { return b.node.shardInfo()[0].Replicas[1] == "" }, soon, time.Millisecond)
				c.membership(b) // another step of its worker: the one before, with the commit, is saved
			}
			c.cutPower()
			if founders == 1 {
				c.run(c.open(last), joined(last, 1))
			} else { // the new one does not come back
				c.start(2)
				c.start(3)
			}
			m := c.membership(c.write(3, 3))
			require.Len(t, m.Voters, int(founders))
			require.NotContains(t, m.Voters, uint64(1))
		})
	}
}
