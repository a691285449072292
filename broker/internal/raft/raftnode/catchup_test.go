package raftnode

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// reads notes how much was read of a Raft log at once.
type reads struct {
	raftio.ILogDB
	most atomic.Uint64
}

func (r *reads) IterateEntries(entries []pb.Entry, size, shard, replica, low, high, maxSize uint64) ([]pb.Entry, uint64, error) {
	entries, size, err := r.ILogDB.IterateEntries(entries, size, shard, replica, low, high, maxSize)
	r.most.Store(max(r.most.Load(), size)) // by one worker
	return entries, size, err
}

// TestAFollowerIsBroughtUpPartByPart: its leader never reads much at once, for which all replicas of the broker would wait, and does not wait for
// a heartbeat between the parts.
func TestAFollowerIsBroughtUpPartByPart(t *testing.T) {
	const entry, entries = 300 << 10, 40
	c := newCluster(t)
	c.beats = neverTicks/2 - 1
	one := c.open(1)
	db := one.node.logs
	log := &reads{ILogDB: db.ILogDB}
	db.ILogDB = log
	c.run(one, 1)
	c.start(2)
	c.start(3)
	_, epoch := c.elect(one)
	c.kill(3)
	c.publish(one, epoch, 9, entries, entry)
	three := c.start(3)
	require.Eventually(t, func() bool { return three.machine.Applied() >= one.machine.Applied() }, soon, time.Millisecond)
	require.Greater(t, log.most.Load(), uint64(entry))
	require.Less(t, log.most.Load(), uint64(partBytes+2*entry))
}
