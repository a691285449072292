package controller

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
)

// Fault is a replica that is placed on this broker and stays stopped, because its files cannot be trusted. They have not been changed.
type Fault struct {
	TP    protocol.TopicPartition
	Shard uint64
	Err   error
}

// ErrSuspended is in the error of a replica that must not run although its files are intact.
var ErrSuspended = errors.New("the replica is suspended")

// ErrOutdatedCopy is the fault of a partition's only replica while it is fenced. A fence cannot restrain it, since it needs no other vote.
var ErrOutdatedCopy = fmt.Errorf("%w: the data directory is outdated, and the replica may lack acknowledged records", ErrSuspended)

var errClosed = errors.New("controller: closed")

// isFault reports whether an error at its start keeps a replica from running until its files are replaced.
func isFault(err error) bool {
	_, broken := errors.AsType[*BrokenError](err)
	return broken || lostFiles(err) || raftnode.IsDamage(err) || errors.Is(err, ErrSuspended)
}

// lostFiles reports whether a state machine has found its files damaged or gone. A write that fails is not of this kind: it ends the broker.
func lostFiles(err error) bool {
	_, corrupt := errors.AsType[*seglog.CorruptionError](err)
	return corrupt || errors.Is(err, fs.ErrNotExist)
}

// Faults returns the replicas that are stopped for a fault, in no order.
func (c *Controller) Faults() []Fault {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.Collect(maps.Values(c.faults))
}

// Suspend stops the local replica of a shard, and does not wait for that. If the error says that its files cannot be trusted, the
// replica is among Faults afterwards; otherwise it is started again after a pause.
func (c *Controller) Suspend(shard uint64, cause error) {
	_ = c.request(context.Background(), shard, func(s *slot) { s.fault = cause }) // it fails only when there is nothing to stop
}

// Resume starts a suspended replica again on the files that it has.
func (c *Controller) Resume(ctx context.Context, shard uint64) error {
	return c.request(ctx, shard, func(s *slot) { s.fault = nil })
}

// Recreate stops the local replica of a shard, moves its directory to the given path, removes its Raft log, and lets it start empty.
// The replica must have a durable fence. If ctx ends first, the work continues.
func (c *Controller) Recreate(ctx context.Context, shard uint64, quarantine string) error {
	job := &stoppedJob{run: func(ctx context.Context) error {
		if err := c.host.removeData(ctx, shard); err != nil {
			return err
		}
		return c.dirs.move(shard, quarantine) // After a crash before this step, the replica has a fault again.
	}}
	return c.whileStopped(ctx, shard, func(*slot) (*stoppedJob, error) { return job, nil })
}

// whileStopped runs the job that plan returns, if any, and waits for it. The reconcile goroutine calls plan.
func (c *Controller) whileStopped(ctx context.Context, shard uint64, plan func(*slot) (*stoppedJob, error)) error {
	done := make(chan error, 1)
	err := c.request(ctx, shard, func(s *slot) {
		if s.job != nil {
			done <- fmt.Errorf("the files of shard %d are already being replaced", shard)
		} else if job, err := plan(s); job == nil || err != nil {
			done <- err
		} else {
			s.job, job.done = job, done
		}
	})
	if err != nil {
		return err
	}
	select {
	case err := <-done:
		return err
	case <-c.stopped:
		return errClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// stoppedJob changes the files of a replica, which is stopped meanwhile.
type stoppedJob struct {
	run   func(context.Context) error
	keeps bool         // the replica still has its directory and a Raft log afterwards
	done  chan<- error // has room for the result
}

// request has the reconcile goroutine change the slot of a shard, and waits for that.
func (c *Controller) request(ctx context.Context, shard uint64, change func(*slot)) error {
	found := make(chan bool, 1)
	select {
	case c.requests <- func(r *reconciler) {
		s, ok := r.slots[shard]
		if ok {
			change(s)
			r.touch(s)
		}
		found <- ok
	}:
	case <-c.stopped:
		return errClosed
	case <-ctx.Done():
		return ctx.Err()
	}
	if !<-found {
		return protocol.Errorf(protocol.CodeNotFound, "broker %d has no replica of shard %d", c.cfg.Self, shard)
	}
	return nil
}

// publishFault makes Faults agree with a slot.
func (r *reconciler) publishFault(s *slot) {
	c := r.c
	is := s.fault != nil && s.spec != nil && s.replica == nil && !s.busy && s.job == nil
	if is == s.published {
		return
	}
	s.published = is
	c.mu.Lock()
	if delete(c.faults, s.shard); is {
		c.faults[s.shard] = Fault{TP: s.spec.tp, Shard: s.shard, Err: s.fault}
	}
	c.mu.Unlock()
	if is {
		c.log.Error("replica is stopped: its files cannot be trusted", "topic", s.spec.topic, "partition", s.spec.tp.Partition, "shard", s.shard, "err", s.fault)
		c.cfg.OnFault()
	}
}

// suspendJob stops a replica and leaves its files where they are.
func (r *reconciler) suspendJob(ctx context.Context, s *slot) outcome {
	r.c.remove(s.replica)
	if err := s.replica.stop(); err != nil && !errors.Is(err, raftnode.ErrStopped) { // the node stops a replica whose log is unreadable
		r.c.log.Warn("replica shutdown failed", "shard", s.shard, "err", err)
	}
	select {
	case <-s.replica.stateClosed(): // until then it may write a checkpoint
	case <-ctx.Done():
	}
	return outcome{err: s.fault}
}

// rewriteJob runs a stoppedJob. Once ctx has ended, suspendJob may not have waited for the state machine.
func (r *reconciler) rewriteJob(ctx context.Context, s *slot) outcome {
	if err := ctx.Err(); err != nil {
		return outcome{err: err}
	}
	return outcome{err: s.job.run(ctx)}
}

// Local is what the directory of a replica says of it. Its fields are zero if the identity file is unreadable.
type Local struct {
	TP      protocol.TopicPartition
	Topic   string
	Replica uint64
}

// ListLocal describes the directories of replicas in dir, by shard.
func ListLocal(fsys storefs.FS, dir string) (map[uint64]Local, error) {
	dirs := directory{fs: fsys, root: dir}
	found, err := dirs.list()
	all := make(map[uint64]Local, len(found))
	for shard := range found {
		id, _ := dirs.readIdentity(shard)
		all[shard] = Local{TP: protocol.TopicPartition{Topic: id.Topic, Partition: id.Partition}, Topic: id.Name, Replica: id.Replica}
	}
	return all, err
}

// MoveLocal is the part of Recreate that moves the directory of a replica, for use before the controller starts.
func MoveLocal(fsys storefs.FS, dir string, shard uint64, to string) error {
	return (&directory{fs: fsys, root: dir}).move(shard, to)
}

// verifyBytes bounds what Check reads of segments beyond their ends, so that the start of a large broker stays quick.
const verifyBytes = 512 << 20

// Check validates the files of all replicas against their Raft logs, and changes nothing. It is for a broker that has the only copy of
// each. Of cfg it uses Self, Dir, DirID, Machine and FS.
func Check(cfg Config, logs map[uint64]*raftnode.ReplicaLog) error {
	cfg = cfg.withDefaults()
	dirs := directory{fs: cfg.FS, root: cfg.Dir, self: cfg.Self, id: cfg.DirID}
	found, err := dirs.list()
	if err != nil {
		return err
	}
	for shard := range logs {
		if _, ok := found[shard]; !ok && shard >= raftnode.FirstPartitionShard {
			found[shard] = onDisk{}
		}
	}
	budget := int64(verifyBytes)
	for _, shard := range slices.Sorted(maps.Keys(found)) {
		log, stored := logs[shard]
		switch {
		case found[shard].marked:
		case !stored:
			err = dirs.checkEmpty(shard)
		default:
			err = checkReplica(&cfg, &dirs, log, &budget)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func checkReplica(cfg *Config, dirs *directory, log *raftnode.ReplicaLog, budget *int64) error {
	id, err := dirs.readIdentity(log.Shard)
	if err != nil {
		return err
	}
	s := &spec{tp: protocol.TopicPartition{Topic: id.Topic, Partition: id.Partition}, topic: id.Name, shard: log.Shard, replica: log.Replica}
	machine := cfg.Machine
	machine.FS, machine.Dir, machine.Partition, machine.RaftLog, machine.OnlyCopy = cfg.FS, dirs.data(s.shard), s.tp, log, true
	if err = dirs.check(s); err == nil {
		err = log.Check()
	}
	if err == nil {
		err = fsm.Check(machine, budget)
	}
	if err != nil {
		return fmt.Errorf("topic %q partition %d: %w", id.Name, id.Partition, err)
	}
	return nil
}
