package controller

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/internal/archive"
)

// Force makes a running replica the only voter of its shard. It stops the replica, applies its log, and restarts
// it with a log that begins at the seed's position with cmd. After a crash, the replica has either its old log or the
// new one. If ctx ends first, the work continues.
func (c *Controller) Force(ctx context.Context, seed raftnode.Seed, cmd []byte) error {
	return c.whileStopped(ctx, seed.Shard, func(s *slot) (*stoppedJob, error) {
		if s.replica == nil || s.busy || s.spec == nil || s.placed.replica != seed.Replica || s.spec.voters != 1 {
			return nil, fmt.Errorf("replica %d of shard %d does not run as the only one yet", seed.Replica, seed.Shard)
		}
		if last, _ := c.host.last(seed.Shard); last >= seed.Index {
			return nil, nil
		}
		placed, omit := s.placed, c.cfg.Node.Unacknowledged(seed.Shard, s.replica.partition().FSM().Applied())
		job := &stoppedJob{keeps: true, run: func(context.Context) error { return c.force(placed, omit, seed, cmd) }}
		return job, s.replica.partition().FSM().Ready() // Stopping it would interrupt the installation of a snapshot.
	})
}

func (c *Controller) force(s *spec, omit raftnode.Unacknowledged, seed raftnode.Seed, cmd []byte) error {
	log, cfg := c.cfg.Node.Log(s.shard, s.replica), c.cfg.Machine
	cfg.FS, cfg.Dir, cfg.Partition, cfg.RaftLog = c.cfg.FS, c.dirs.data(s.shard), s.tp, log
	machine := fsm.New(cfg)
	applied, err := machine.Open(nil)
	if err == nil {
		err = log.ApplyAll(applied, omit, func(index uint64, saved []byte) error {
			return machine.ApplyArchived([]archive.Entry{{Index: index, Cmd: saved}})
		})
	}
	if err == nil {
		err = machine.Sync()
	}
	if err := errors.Join(err, machine.Close()); err != nil {
		return err
	}
	seed.Applied, seed.Voters = machine.Applied(), []raftnode.Replica{{Broker: c.cfg.Self, ReplicaID: s.replica}}
	return c.cfg.Node.ForcePartition(seed, cmd)
}
