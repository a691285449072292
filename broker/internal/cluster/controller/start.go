package controller

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// startJob starts a replica, or wakes it.
func (r *reconciler) startJob(ctx context.Context, s *slot) outcome {
	c := r.c
	wakePeers := func() { c.cfg.Node.WakePeers(s.shard, s.spec.replica, s.spec.replicas) }
	started := &replica{usage: &usage{}}
	if s.sleeper != nil {
		started.usage = s.sleeper.usage // It no longer changes.
		wakePeers()                     // They start at the same time.
	} else {
		started.usage.requested.Store(true)
	}
	if err := c.startReplica(s, started); err != nil {
		c.mu.Lock()
		c.sleepers.remove(s.shard)
		c.mu.Unlock()
		started.usage.endWait()
		if c.maySleep(s.spec, c.cfg.Meta.Image()) { // Clients would be sent here for as long as the others sleep.
			wakePeers()
		}
		return outcome{err: err}
	}
	c.add(started)
	if s.sleeper != nil {
		c.done.Go(func() { c.resume(ctx, started, s.sleeper.record) })
	}
	return outcome{replica: started}
}

func (c *Controller) startReplica(s *slot, r *replica) (err error) {
	prepare := c.dirs.create
	if s.stored != 0 {
		prepare = c.dirs.check
	}
	if s.stored == 0 && s.sleeper == nil { // For a sleeper, admit has done it.
		if err := c.checkRoom(); err != nil {
			return err
		}
	}
	if err := prepare(s.spec); err != nil {
		return err
	}
	r.placed.Store(s.spec)
	r.running, err = c.host.start(s.spec, c.dirs.data(s.shard),
		func(l raftnode.Leadership) { c.observeLeader(r, l) },
		func(e protocol.Epoch) { c.leading(s.spec.tp, e) },
		func() { r.usage.released.Store(true); wait.Signal(c.sleepChanged) })
	return err
}

// checkRoom refuses a replica whose files could take the descriptors that the journal needs.
func (c *Controller) checkRoom() error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if most := c.cfg.MaxReplicas; most > 0 && len(c.byShard) >= most {
		return fmt.Errorf("the limit on open files allows only %d replicas on this broker: raise it (ulimit -n)", most)
	}
	return nil
}
