package broker

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"syscall"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/datadir"
	"github.com/trunkline/trunkline/broker/internal/cluster/membership"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/cluster/recovery"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// ErrOutdated is wrapped by the error of [Open] if the data directory is missing data that the broker had acknowledged,
// and there is no other broker to restore it from. Restarting does not help.
var ErrOutdated = errors.New("lacks what this broker had acknowledged")

// restartDelay lets the answer to an operator's request leave before the broker restarts.
const restartDelay = 500 * time.Millisecond

// loadStorage validates the data directory without changing it. A broker that is alone refuses to start on any damage. In a larger
// cluster, damage to the journal or the metadata is left to replaceDamaged, and each partition is validated when it starts.
func (b *Broker) loadStorage(context.Context) (err error) {
	b.recovery, err = recovery.Open(recovery.Config{
		Self: b.cfg.Broker, FS: b.cfg.machine.FS, DataDir: b.cfg.DataDir,
		Log: b.log, Registerer: b.reg, DiskShort: b.disk.Low,
		Ask: func(ctx context.Context, to protocol.BrokerID, request []byte) ([]byte, error) {
			return b.net.Fetch(ctx, to, request)
		},
		Inherits: func() bool { return b.dir.Identity().Inherits() },
		Peers:    b.dir.PeerIDs,
		Alive:    func(id protocol.BrokerID) bool { return b.detector.Alive(id) },
		Diverged: func(tp protocol.TopicPartition) bool { return b.comparer.Diverged(tp) },
	})
	if err != nil {
		return err
	}
	if err := b.dir.CheckMounts(); err != nil {
		return err
	}
	b.onClose("storage", b.closeStorage)
	logs, err := b.loadJournal()
	if log, stored := logs[raftnode.MetaShard]; stored {
		err = log.Check()
	} else if _, fenced := b.recovery.Fences().Get(raftnode.MetaShard); err == nil && b.dir.HasRun() && !fenced {
		err = errors.Join(fmt.Errorf("the journal in %s is missing, so the data directory is %w", b.dir.File("raft"), raftnode.ErrDamaged), b.closeStorage())
	}
	if err != nil && !raftnode.IsDamage(err) {
		return fmt.Errorf("raft: %w", err)
	}
	if b.damage = err; len(b.dir.Identity().Peers) > 1 || err == nil && b.members.NeedsSeeds() {
		return nil
	}
	return b.checkOnlyCopies(logs)
}

// checkOnlyCopies refuses the damaged data directory of a broker that is alone.
func (b *Broker) checkOnlyCopies(logs map[uint64]*raftnode.ReplicaLog) error {
	const advice = "nothing was changed, and there is no other copy: restore the missing or damaged files, or see `trunklined salvage --help`"
	switch {
	case b.damage != nil:
		return membership.Permanent(fmt.Errorf("%w; %s", b.damage, advice))
	case b.recovery.Isolated():
		return fmt.Errorf("data_dir %s %w, and there is no other broker to restore it from", b.cfg.DataDir, ErrOutdated)
	case b.cfg.Topics.SkipDamaged:
		return nil
	}
	cfg := controller.Config{
		Self: b.cfg.Broker, FS: b.cfg.machine.FS, Dir: b.dir.File("partitions"), DirID: meta.DirID(b.dir.ID),
	}
	if err := controller.Check(cfg, logs); err != nil {
		err = fmt.Errorf("%w; %s. To serve the other partitions in the meantime, set topics.skip_damaged", err, advice)
		if errors.As(err, new(syscall.Errno)) && !errors.Is(err, syscall.ENOENT) { // the next read may succeed
			return err
		}
		return membership.Permanent(err)
	}
	return nil
}

// loadJournal reads the journal, and returns the log of each replica in it.
func (b *Broker) loadJournal() (logs map[uint64]*raftnode.ReplicaLog, err error) {
	if b.storage, err = raftnode.Load(b.raftConfig()); err != nil {
		return nil, err
	}
	return b.storage.Logs()
}

func (b *Broker) closeStorage() error {
	s := b.storage
	if b.storage = nil; s == nil {
		return nil
	}
	return s.Close()
}

// replaceDamaged prepares a damaged journal or replica of the metadata to be restored from the other brokers.
func (b *Broker) replaceDamaged(ctx context.Context) error {
	switch {
	case b.damage == nil:
		return nil
	case b.storage != nil:
		return b.recovery.ReplaceMetadata(ctx, b.damage)
	}
	if err := b.recovery.ReplaceJournal(ctx, b.damage, b.cfg.Raft.RestoreFrom, b.cfg.Topics.SkipDamaged); err != nil {
		return err
	}
	_, err := b.loadJournal()
	return err
}

func (b *Broker) raftConfig() raftnode.Config {
	return raftnode.Config{
		ClusterID: clusterID(b.dir.Identity().FirstName()), Self: b.cfg.Broker, Dir: b.dir.File("raft"),
		Tick: b.cfg.Raft.Tick, Bulky: b.bulky, BulkBytes: int64(b.cfg.Raft.BulkBytes), SlowDisk: b.cfg.machine.SlowDisk,
		FS: b.cfg.machine.FS, JournalFileBytes: b.cfg.machine.JournalFileBytes, Fits: b.disk.Fits, EraseAfter: b.eraseAfter(),
		Fences: b.recovery.Fences(), OnOutdated: b.onOutdated, OnFailed: b.onUnreadable, Room: b.roomForSnapshot, Log: b.log, Registerer: b.reg,
	}
}

// clusterID derives the number that Raft messages carry, so that those of another cluster are refused.
func clusterID(name string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(name)) // a hash never fails
	return h.Sum64()
}

// bulky reports whether a partition's command may be written once. Its batches may be a 32nd of what is worth a sync.
func (b *Broker) bulky(cmd []byte) bool {
	return fsm.Bulky(cmd, int(b.cfg.Raft.BulkBytes/32))
}

// openRaft starts Dragonboat on the network.
func (b *Broker) openRaft(ctx context.Context) error {
	cfg := b.raftConfig()
	cfg.Net, cfg.Guard, cfg.Storage = b.net, b.comparer, b.storage
	cfg.Trusted = b.trusted
	cfg.Archived, cfg.DiskLow = b.cfg.Archive.URL != "", b.disk.Low
	node, err := raftnode.Open(cfg)
	if err != nil {
		return fmt.Errorf("raft: %w", err)
	}
	b.node = node
	b.onClose("raft", node.Close)
	if b.dir.Restored != nil {
		b.log.Warn("identity.json is restored from its copy", "error", b.dir.Restored)
	}
	if err := b.dir.Update(func(*datadir.Identity) bool { return true }); err != nil { // repairs both copies
		return err
	}
	return b.recovery.ResetMetadata(ctx, node, b.dir.ResetVersions)
}

func (b *Broker) attachRecovery() {
	b.recovery.Attach(recovery.Parts{
		Node: b.node, Meta: b.meta, Controller: b.controller, Replayed: func() bool { return b.comparer.replayed(b.meta.Machine()) },
		Dir: b.dir, Net: b.net, Now: b.detector.Now, DeadFor: b.deadFor, Archived: b.archivedMetadata,
		Archive: b.archive, ArchivedState: b.archivedState,
		Restart: func(cause error) { b.fail(fmt.Errorf("%w: %w", ErrRestart, cause)) },
	})
}

// trusted is [raftnode.Config.Trusted]. The detector asks the node for its generation, so it is left alone until both exist.
func (b *Broker) trusted() map[protocol.BrokerID]uint64 {
	if !b.comparer.started.Load() {
		return nil
	}
	return b.detector.Trusted()
}

// onOutdated makes the isolation of all replicas durable: the leader that could tell may be gone at the next start.
func (b *Broker) onOutdated(proof raftnode.Outdated) {
	text := fmt.Sprintf("the Raft log of shard %d ends at index %d, its leader has an acknowledgement of %d", proof.Shard, proof.Has, proof.Acknowledged)
	if err := b.recovery.Outdated(text); err != nil {
		b.fail(err)
	}
}

// onUnreadable handles a replica that Raft has stopped because its log cannot be read. The metadata cannot be replaced
// while the broker runs, so the broker restarts and finds the damage when it loads the journal.
func (b *Broker) onUnreadable(shard uint64, err error) {
	if shard == raftnode.MetaShard {
		b.fail(fmt.Errorf("%w: the Raft log of the metadata cannot be read: %w", ErrRestart, err))
		return
	}
	b.controller.Suspend(shard, err)
}

// keepCopy resolves a partition, or the metadata, in favour of the copy on one broker; see recovery.Manager.Keep.
func (b *Broker) keepCopy(ctx context.Context, tp protocol.TopicPartition, keep protocol.BrokerID) error {
	restart, err := b.recovery.Keep(ctx, tp, keep)
	if err == nil && restart {
		go func() {
			if wait.For(b.ctx, restartDelay) {
				b.fail(fmt.Errorf("%w to take the metadata of broker %d", ErrRestart, keep))
			}
		}()
	}
	return err
}

// recovering returns the replicas of this broker that are damaged or outdated.
func (b *Broker) recovering() []recovery.Status { return b.recovery.Status() }

// eraseAfter returns how long the journal and the key indexes wait before they rewrite files to erase deleted values. Most
// Raft entries are compacted within that time, so the journal has little to copy.
func (b *Broker) eraseAfter() time.Duration { return 2 * b.cfg.Raft.CompactAfter }
