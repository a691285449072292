package broker

import (
	"crypto/sha256"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/cluster/recovery"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// recovered reports whether the cluster is settled and no replica is damaged or fenced.
func (p *testCluster) recovered() bool {
	for _, b := range p.brokers {
		if _, err := host.FS.Stat(b.dir.File("outdated")); err == nil || len(b.recovering()) > 0 {
			return false
		}
	}
	return p.settled()
}

// partition returns the first partition of a topic and its placement.
func (p *testCluster) partition(topic string) (protocol.TopicPartition, *meta.Partition) {
	t, ok := p.any().meta.Image().TopicNamed(topic)
	require.True(p.t, ok)
	return protocol.TopicPartition{Topic: t.ID}, &t.Partitions[0]
}

// glob returns the files of a broker's data directory that match, at least one.
func (p *testCluster) glob(id protocol.BrokerID, pattern string) []string {
	p.t.Helper()
	files := storefs.Glob(host.FS, p.config(id).DataDir, pattern)
	require.NotEmpty(p.t, files, pattern)
	return files
}

// corrupt overwrites the beginning of the matching files.
func (p *testCluster) corrupt(id protocol.BrokerID, pattern string) {
	p.t.Helper()
	for _, name := range p.glob(id, pattern) {
		b, err := host.FS.ReadAll(name)
		require.NoError(p.t, err)
		copy(b[8:], "!!!!")
		require.NoError(p.t, writeFile(name, b))
	}
}

func checkpointOf(placed *meta.Partition) string {
	return filepath.Join("partitions", strconv.FormatUint(placed.Shard, 10), "data", "checkpoint")
}

const journalFiles = "raft/host/*/journal/wal-0/*.wal"

// fingerprint returns the hash of every file below a directory, and an entry for every directory.
func fingerprint(t *testing.T, dir string) map[string][32]byte {
	all := map[string][32]byte{}
	walk(dir, func(path string, info fs.FileInfo) {
		b, err := host.FS.ReadAll(path)
		require.True(t, err == nil || info.IsDir(), "%v", err)
		all[path] = sha256.Sum256(b)
	})
	require.NotEmpty(t, all)
	return all
}

// refusedUnchanged opens a broker that must refuse to start without changing its data directory.
func (p *testCluster) refusedUnchanged(cfg Config) error {
	p.t.Helper()
	before := fingerprint(p.t, cfg.DataDir)
	cfg.Registerer = prometheus.NewRegistry()
	err := p.refused(cfg)
	require.Equal(p.t, before, fingerprint(p.t, cfg.DataDir), "%v", err)
	return err
}

// provesItVotes publishes while another broker is away, which needs the vote and the log of this one.
func (p *testCluster) provesItVotes(id protocol.BrokerID) {
	p.t.Helper()
	other := id%3 + 1
	p.close(other)
	p.publish(1)
	p.open(p.founder(other))
	p.await("all replicas are equal", p.recovered)
}

func TestDamageIsRestoredFromTheOthers(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		p.topic("calls", 6, 3)
		for _, c := range []struct {
			name, quarantine string
			damage           func(protocol.BrokerID)
		}{
			{"checkpoints", "partitions/quarantine/*/data/checkpoint", func(id protocol.BrokerID) { p.corrupt(id, "partitions/[0-9]*/data/checkpoint") }},
			{"journal", "raft/quarantine/*/host/*/journal", func(id protocol.BrokerID) { p.corrupt(id, journalFiles) }},
			{"snapshot of the metadata", "raft/quarantine/*/snapshot-1-*", func(id protocol.BrokerID) {
				p.corrupt(id, "raft/host/*/snapshot-part-1/*/*/*.gbsnap")
			}},
			{"identity", "identity.json", func(id protocol.BrokerID) { p.corrupt(id, "identity.json") }},
			{"all of Raft", "raft/identity.json", func(id protocol.BrokerID) { require.NoError(t, host.FS.RemoveAll(p.glob(id, "raft")[0])) }},
		} {
			t.Log(c.name)
			p.publish(2)
			p.await("settled", p.recovered)
			p.close(3)
			c.damage(3)
			p.publish(1)
			p.open(p.founder(3))
			p.await(c.name+": recovered", p.recovered)
			p.glob(3, c.quarantine)
		}
		p.provesItVotes(3)
	})
}

// A replica that founded its shard alone must not elect itself when it begins again, and a learner of the metadata recovers like a voter.
func TestAGrownClusterIsRestored(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 1)
		p.topic("calls", 4, 1)
		p.publish(3)
		p.open(p.joiner(2))
		third := p.joiner(3)
		p.open(third)
		_, err := p.any().meta.AlterTopic(t.Context(), wire.AlterTopic{Name: "calls", Replicas: new(uint32(3))})
		require.NoError(t, err)
		p.await("grown", p.recovered)

		p.close(1)
		p.corrupt(1, "partitions/*/data/checkpoint")
		p.open(p.founder(1))
		p.await("the founder has recovered", func() bool { return p.log.count("replica has recovered") == 4 && p.recovered() })
		p.close(3)
		p.corrupt(3, journalFiles)
		p.publish(1)
		p.open(third)
		p.await("the learner has recovered", p.recovered)
		p.close(2)
		p.publish(1)
	})
}

// Files that vanish under a running replica cost that replica, at the first write that misses them.
func TestDamageWhileRunning(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		p.topic("calls", 2, 3)
		p.publish(2)
		p.await("settled", p.settled)
		_, placed := p.partition("calls")
		require.NoError(t, host.FS.RemoveAll(filepath.Join(p.config(3).DataDir, filepath.Dir(checkpointOf(placed)))))
		_ = p.brokers[3].node.Compact(t.Context(), placed.Shard, 2) // it writes a checkpoint
		p.publish(1)
		p.await("recovered", func() bool { return p.log.count("replica has recovered") == 1 && p.recovered() })
		require.Empty(t, p.brokers[3].fatal)
	})
}

// An outdated broker keeps its files, and votes again only after it has caught up.
func TestAnOldCopyOfTheDataCatchesUp(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		p.topic("calls", 6, 3)
		p.publish(2)
		p.await("settled", p.settled)
		cfg, old := p.founder(3), filepath.Join(tempDir(t), "old")
		p.close(3)
		copyDir(t, cfg.DataDir, host.FS, old)
		p.open(cfg)
		p.publish(5)
		p.await("settled", p.settled)
		require.Zero(t, p.log.count("is outdated"), "a mere restart is no reason")
		p.close(3)

		require.NoError(t, host.FS.RemoveAll(cfg.DataDir))
		require.NoError(t, host.FS.Rename(old, cfg.DataDir))
		p.open(cfg)
		p.await("the old copy is recognised", func() bool { return p.log.count("is outdated") > 0 })
		p.await("recovered", p.recovered)
		requireMissing(t, filepath.Join(cfg.DataDir, "partitions", "quarantine"))
		p.provesItVotes(3)
	})
}

// While the broker with the newest records is away, a broker that has lost them must not elect one that never had them.
func TestAnOutdatedBrokerDoesNotVote(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		p.topic("calls", 1, 3)
		p.publish(1)
		p.await("settled", p.settled)
		cfg, old := p.founder(3), filepath.Join(tempDir(t), "old")
		p.close(3)
		copyDir(t, cfg.DataDir, host.FS, old)
		p.open(cfg)
		p.close(2)
		p.publish(3)
		p.closeAll()
		require.NoError(t, host.FS.RemoveAll(cfg.DataDir))
		require.NoError(t, host.FS.Rename(old, cfg.DataDir))
		require.NoError(t, writeFile(filepath.Join(cfg.DataDir, "outdated"), []byte("as the previous release marks it\n")))

		two, three := p.open(p.founder(2)), p.open(cfg)
		p.await("broker 3 reports that it waits", func() bool {
			require.Zero(t, two.meta.Leader())
			waiting := three.recovering()
			return len(waiting) == 2 && waiting[0].Offline
		})
		p.open(p.founder(1))
		p.await("recovered", p.recovered)
		p.publish(1) // at the offset behind the acknowledged records
	})
}

// Of two replicas, the other one has every acknowledged record. Of one, nothing is moved, and the broker serves the rest.
func TestDamageWithFewReplicas(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		p.topic("pair", 3, 2)
		p.topic("single", 1, 1)
		p.publish(3)
		p.await("settled", p.settled)
		tp, single := p.partition("single")
		id := single.Replicas[0].Broker
		p.close(id)
		p.corrupt(id, "partitions/*/data/checkpoint")
		dir := filepath.Dir(p.glob(id, checkpointOf(single))[0])
		before := fingerprint(t, dir)

		b := p.open(p.founder(id))
		p.await("only the single copy is left", func() bool {
			waiting := b.recovering()
			return len(waiting) == 1 && waiting[0].TP == tp && waiting[0].Offline && b.Ready() == nil
		})
		require.ErrorContains(t, b.CaughtUp(t.Context()), "it is the only copy")
		p.await("in service", func() bool { return b.Synced(t.Context()) == nil })
		require.Equal(t, before, fingerprint(t, dir))

		p.close(id)
		p.corrupt(id, journalFiles)
		require.ErrorContains(t, p.refusedUnchanged(p.founder(id)), `only copy of partitions of the topics ["single"]`)
		_, err := p.any().meta.DeleteTopic(t.Context(), wire.DeleteTopic{Name: "single"})
		require.NoError(t, err)
		p.open(p.founder(id))
		p.await("recovered", p.recovered)
		p.publish(1)
	})
}

// Two damaged replicas of three stay as they are, until an operator chooses the third.
func TestDamageWithoutAHealthyMajority(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		p.topic("calls", 1, 3)
		p.publish(3)
		p.await("settled", p.settled)
		tp, placed := p.partition("calls")
		p.closeAll()
		p.corrupt(2, checkpointOf(placed))
		p.corrupt(3, checkpointOf(placed))
		for _, m := range p.members {
			p.open(p.founder(m.ID))
		}
		for _, id := range []protocol.BrokerID{2, 3} {
			p.await("offline", func() bool {
				return slices.ContainsFunc(p.brokers[id].recovering(), func(s recovery.Status) bool { return s.Offline })
			})
			requireMissing(t, p.brokers[id].dir.File("partitions/quarantine"))
		}

		require.ErrorContains(t, p.brokers[1].keepCopy(t.Context(), tp, 2), "nothing was discarded")
		for _, id := range []protocol.BrokerID{2, 3, 1} {
			require.NoError(t, p.brokers[id].keepCopy(t.Context(), tp, 1))
		}
		p.await("recovered", p.recovered)
		p.glob(2, "partitions/quarantine/*.discarded/data/checkpoint")
		p.publish(1)
	})
}

// The chosen metadata assigns the IDs of the discarded topics again, and new topics must not inherit their records.
func TestKeepTheMetadataOfOneBroker(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		p.topic("calls", 2, 3)
		p.publish(2)
		p.await("settled", p.settled)
		p.close(1)
		p.await("broker 1 gets no new replicas", func() bool { return p.brokers[2].avoidForPlacement(1) && p.brokers[3].avoidForPlacement(1) })
		p.topic("discarded", 1, 2)
		p.topic("deleted", 1, 2)
		p.publish(1)
		discarded, _ := p.partition("discarded")
		deleted, _ := p.partition("deleted")
		p.await("broker 2 has applied the record", func() bool {
			replica, _ := p.brokers[2].controller.Get(discarded)
			_, next := replica.FSM().Bounds()
			return next == 1
		})
		_, err := p.any().meta.DeleteTopic(t.Context(), wire.DeleteTopic{Name: "deleted"})
		require.NoError(t, err)
		p.await("the topic is removed", func() bool { return p.log.count("replica removed") == 2 })
		p.closeAll()

		const discard = `{"replicas":[{"shard":1,"source":1,"reset":true}]}`
		p.open(p.founder(1))
		for _, id := range []protocol.BrokerID{2, 3} { // as keepCopy leaves it, without letting broker 1 catch up
			require.NoError(t, writeFile(filepath.Join(p.config(id).DataDir, "outdated"), []byte(discard)))
			p.open(p.founder(id))
		}
		p.await("recovered", p.recovered)
		p.glob(2, "partitions/quarantine/*.discarded/data/checkpoint")
		delete(p.sent, discarded)
		delete(p.sent, deleted)
		p.topic("discarded", 1, 3)
		p.topic("deleted", 1, 3)
		p.publish(1) // at offset 0
		p.await("settled", p.recovered)

		for _, id := range []protocol.BrokerID{3, 1} {
			require.NoError(t, p.brokers[id].keepCopy(t.Context(), meta.Metadata, 1))
		}
		require.ErrorIs(t, ended(t, p.brokers[3]), ErrRestart)
		p.open(p.founder(3))
		p.await("recovered", p.recovered)
		p.provesItVotes(3)
	})
}

// The other one of two brokers has every committed entry, also of the metadata.
func TestOneOfTwoBrokersIsRestored(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 2)
		p.topic("calls", 2, 2)
		p.publish(2)
		p.close(2)
		p.corrupt(2, journalFiles)
		p.open(p.founder(2))
		p.await("recovered", p.recovered)
		p.publish(1)
	})
}

func TestTwoDamagedJournalsAreRestoredFromTheThird(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 3)
		p.topic("calls", 2, 3)
		p.publish(2)
		p.await("settled", p.settled)
		p.close(2, 3)
		var opened [2]*Broker
		var g errgroup.Group
		for i := range opened {
			cfg := p.founder(protocol.BrokerID(2 + i))
			p.corrupt(cfg.Broker, journalFiles)
			cfg.Raft.RestoreFrom, cfg.Registerer = 1, prometheus.NewRegistry()
			g.Go(func() (err error) { opened[i], err = Open(t.Context(), cfg); return err })
		}
		require.NoError(t, g.Wait())
		p.brokers[2], p.brokers[3] = opened[0], opened[1]
		p.await("recovered", p.recovered)
		p.glob(2, "raft/quarantine/*.discarded/host")
		p.provesItVotes(3)
	})
}

// A start that is refused, for whatever reason, changes nothing.
func TestARefusedStartChangesNothing(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		p := newCluster(t, 1)
		p.topic("calls", 3, 1)
		p.publish(3)
		p.closeAll()
		cfg := p.founder(1)

		for _, pattern := range []string{journalFiles, "raft/host/*/journal/journal.meta", "partitions/18/data/checkpoint", "partitions/18/identity", "partitions/18/data/*/*.log"} {
			saved := map[string][]byte{}
			for _, name := range p.glob(1, pattern) {
				saved[name], _ = host.FS.ReadAll(name)
			}
			p.corrupt(1, pattern)
			require.ErrorContains(t, p.refusedUnchanged(cfg), "nothing was changed", pattern)
			for name := range maps.Keys(saved) {
				require.NoError(t, host.FS.Remove(name))
			}
			if filepath.Base(pattern) != "checkpoint" { // the Raft log still has every entry
				require.ErrorContains(t, p.refusedUnchanged(cfg), "nothing was changed", pattern)
			}
			for name, b := range saved {
				require.NoError(t, writeFile(name, b))
			}
		}

		taken, err := host.Network.Listen("tcp", p.members[0].Admin)
		require.NoError(t, err)
		require.ErrorContains(t, p.refusedUnchanged(cfg), "admin_listen")
		require.NoError(t, taken.Close())
		noTokens := cfg
		noTokens.Auth.TokensFile = filepath.Join(p.dir, "missing")
		require.ErrorContains(t, p.refusedUnchanged(noTokens), "auth.tokens_file")

		p.open(cfg)
		p.publish(1)
		p.closeAll()
		p.corrupt(1, "partitions/18/data/checkpoint")
		cfg.Topics.SkipDamaged = true
		b := p.open(cfg)
		p.await("the other partitions are served", func() bool { return b.Ready() == nil && len(b.controller.All()) == 2 && len(b.recovering()) == 1 })
	})
}
