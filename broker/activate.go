package broker

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/trunkline/trunkline/broker/internal/backup/replay"
	"github.com/trunkline/trunkline/broker/internal/cluster/controller"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
)

// activateDir turns a data directory, into which the beginning of a timeline has been replayed, into that of a
// member. It discards the Raft logs that were there. After a crash the caller must repeat it, but never once the broker
// has started, because the broker would forget its votes.
func (b *Broker) activateDir(t *archive.Timeline, replayed *replay.Result) error {
	cfg, dir := b.cfg, b.dir
	fsys, im := cfg.machine.FS, replayed.Meta.Image()
	self, member := im.Broker(cfg.Broker)
	if im.Timeline.ID != t.ID || !member {
		return fmt.Errorf("the restored metadata does not have broker %d in timeline %d", cfg.Broker, t.Number)
	}
	seeds, err := raftSeeds(cfg.Broker, replayed)
	if err != nil {
		return err
	}
	replicas := controller.Config{
		Self: cfg.Broker, FS: fsys, Dir: dir.File("partitions"), DirID: self.DirID, Sleep: b.sleepConfig(), Machine: b.replayConfig(nil).Machine,
	}
	if err := controller.Adopt(replicas, im, func(shard uint64) uint64 { return replayed.Groups[shard].Index }); err != nil {
		return err
	}
	if err := raftnode.RemoveAll(fsys, dir.File("raft")); err != nil {
		return err
	}
	storage, err := raftnode.Load(raftnode.Config{
		ClusterID: clusterID(cfg.Cluster), Dir: dir.File("raft"), FS: fsys, JournalFileBytes: cfg.machine.JournalFileBytes,
	})
	if err != nil {
		return err
	}
	if err := storage.Seed(seeds...); err != nil {
		return err
	}
	// These files describe the replicas of an earlier timeline.
	if err := errors.Join(fsys.RemoveAll(dir.File("outdated")), fsys.RemoveAll(dir.File("diverged.json")), fsys.SyncDir(cfg.DataDir)); err != nil {
		return err
	}
	return dir.Activate(im)
}

// raftSeeds describes the Raft logs of a broker's replicas.
func raftSeeds(self protocol.BrokerID, replayed *replay.Result) ([]raftnode.Seed, error) {
	im := replayed.Meta.Image()
	seedOf := func(p meta.Partition, replica uint64) raftnode.Seed {
		g := replayed.Groups[p.Shard]
		return raftnode.Seed{
			Shard: p.Shard, Replica: replica, Term: g.Term, Index: g.Index, Applied: g.Applied,
			Voters: xslices.Map(p.Replicas, func(r meta.Replica) raftnode.Replica { return raftnode.Replica(r) }),
		}
	}
	var snapshot bytes.Buffer
	if err := replayed.Meta.SaveSnapshot(&snapshot, nil, nil); err != nil {
		return nil, err
	}
	metadata := seedOf(im.Meta, im.MetaReplica(self))
	metadata.Snapshot = snapshot.Bytes()
	for _, b := range im.Brokers() {
		if _, votes := im.Meta.On(b.ID); !votes {
			metadata.Learners = append(metadata.Learners, raftnode.Replica{Broker: b.ID, ReplicaID: b.Replica()})
		}
	}
	seeds := []raftnode.Seed{metadata}
	for _, t := range im.Topics() {
		for i, p := range t.Partitions {
			r, here := p.On(self)
			if !here {
				continue
			}
			if _, ok := replayed.Groups[p.Shard]; !ok {
				return nil, fmt.Errorf("partition %s/%d has not been restored", t.Name, i)
			}
			seeds = append(seeds, seedOf(p, r.ReplicaID))
		}
	}
	return seeds, nil
}
