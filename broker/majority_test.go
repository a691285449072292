package broker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/cluster/membership"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/replica/partition"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

func (p *testCluster) recoverWithout(dryRun bool, lost ...protocol.BrokerID) (r *client.ClusterRecovery, err error) {
	return p.recoverWith(client.RecoverOptions{DryRun: dryRun}, lost...)
}

func (p *testCluster) recoverWith(o client.RecoverOptions, lost ...protocol.BrokerID) (r *client.ClusterRecovery, err error) {
	p.asOperator(func(ctx context.Context, c *client.Client) { r, err = c.Admin().RecoverCluster(ctx, lost, o) })
	return r, err
}

// placeTopic creates a topic with one partition on the given brokers.
func (p *testCluster) placeTopic(name string, config wire.TopicConfig, on ...protocol.BrokerID) {
	p.await("finalised", func() bool { return p.any().members.Level() >= meta.LevelSafeguards })
	_, err := p.any().meta.CreateTopic(p.t.Context(), wire.CreateTopic{
		Name: name, Partitions: 1, Replicas: uint32(len(on)), Config: config, Assignment: &wire.Assignment{Partitions: [][]protocol.BrokerID{on}},
	})
	require.NoError(p.t, err)
}

// requireContinues checks how many old records a topic has kept, and that a new one follows them far above their offsets.
func (p *testCluster) requireContinues(topic string, kept int) {
	p.t.Helper()
	p.asOperator(func(ctx context.Context, c *client.Client) {
		ack, err := c.Publish(ctx, topic, client.Record{Value: []byte("new")})
		require.NoError(p.t, err)
		require.GreaterOrEqual(p.t, ack.Offset, protocol.Offset(state.OffsetStep))
		r, err := c.Reader(ctx, topic, client.StartAt(client.Earliest()), client.StopAtEnd())
		require.NoError(p.t, err)
		defer r.Close(ctx)
		var offsets []protocol.Offset
		for m, err := r.Receive(ctx); !errors.Is(err, io.EOF); m, err = r.Receive(ctx) {
			require.NoError(p.t, err)
			offsets = append(offsets, m.Offset)
		}
		require.Equal(p.t, kept, slices.Index(offsets, ack.Offset), topic)
	})
}

// awaitReplicated waits until the cluster consists of the running brokers, and has all of its replicas.
func (p *testCluster) awaitReplicated() {
	p.t.Helper()
	p.await("replicated", func() bool {
		for _, b := range p.brokers {
			for _, tp := range b.controller.Hosted() {
				if replica, ok := b.controller.Get(tp); ok {
					_, next := replica.FSM().Bounds()
					p.sent[tp] = protocol.Sequence(next)
				}
			}
		}
		im := p.any().meta.Image()
		return len(im.Brokers()) == len(p.brokers) && im.Staying() == len(p.brokers) && len(im.Meta.Replicas) >= 3 && p.settled()
	})
}

func withoutRebalancing(cfg Config) Config {
	cfg.Moves.CalmAfter = time.Hour
	return cfg
}

func TestTheLastOfThreeBrokersRecovers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		governed := func(cfg Config) Config { cfg.Auth.AccessControl = true; return cfg }
		p := newClusterWith(t, 3, governed)
		p.placeTopic("calls", wire.TopicConfig{}, 3, 1, 2)
		p.publish(3)
		tp, _ := p.partition("calls")
		replica, _ := p.brokers[3].controller.Get(tp)
		p.await("broker 3 leads", func() bool { _, _, leads := replica.Leading(); return leads })

		p.close(1)
		_, err := p.recoverWithout(false, 1, 2)
		require.ErrorContains(t, err, "nothing was changed: broker 2 is not lost")
		unneeded, err := p.recoverWithout(false, 1)
		require.NoError(t, err)
		require.Empty(t, unneeded.Partitions)

		// The survivor saves a record, but never learns whether it is committed.
		builder := batch.NewBuilder(batch.None)
		builder.Add(batch.Record{Value: []byte("in doubt")})
		raw, err := builder.Build(nil, 5, 1, 3)
		require.NoError(t, err)
		p.brokers[2].recovery.Fences().SetAll(true)
		require.NoError(t, replica.Append(t.Context(), raw, func(partition.Ack) {}))
		time.Sleep(100 * time.Millisecond)
		left := host.FS.(*storefs.Mem).CrashClone(nil)
		p.closeAll()
		host.FS = left
		p.open(governed(p.founder(3)))

		_, err = p.recoverWithout(false, 1)
		require.ErrorContains(t, err, "broker 2 does not answer")
		_, err = p.recoverWithout(false, 1, 2, 9)
		require.ErrorContains(t, err, "there is no broker 9")
		plan, err := p.recoverWithout(true, 1, 2)
		require.NoError(t, err)
		require.Equal(t, client.RecoveredPartition{Broker: 3}, plan.Partitions[0], "the metadata")
		require.Empty(t, p.any().dir.Identity().Lost)
		done, err := p.recoverWithout(false, 1, 2)
		require.NoError(t, err)
		require.Equal(t, plan, done)
		p.requireContinues("calls", 4)
		again, err := p.recoverWithout(false, 1, 2)
		require.NoError(t, err)
		require.Equal(t, &client.ClusterRecovery{}, again)
		require.EqualValues(t, 1, p.any().meta.Image().Timeline.Generation)

		p.close(3)
		p.open(governed(p.founder(3)))
		for _, b := range []*Broker{p.open(governed(p.founder(1))), p.open(governed(p.founder(2)))} {
			err := b.Run(t.Context())
			require.ErrorIs(t, err, membership.ErrPermanent)
			require.ErrorContains(t, err, "recovered without this data directory")
		}
		p.launch(1, 1, 2)()
		p.awaitReplicated()
		p.close(3)
		p.requireContinues("calls", 5)
		p.requireRunning()
	})
}

func TestRecoveryWhileTheMetadataHasAMajority(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newClusterWith(t, 5, withoutRebalancing)
		p.placeTopic("intact", wire.TopicConfig{}, 4, 5, 1, 2, 3)
		p.placeTopic("minority", wire.TopicConfig{}, 4, 5, 2, 3)
		p.placeTopic("damaged", wire.TopicConfig{}, 4, 5, 2)
		p.placeTopic("gone", wire.TopicConfig{}, 4, 5)
		p.publish(2)
		p.await("settled", p.settled)
		p.close(2)
		p.publish(1)
		p.placeTopic("bucket", wire.TopicConfig{Compacted: true}, 5)
		p.close(4, 5)
		_, err := p.recoverWithout(false, 4, 5)
		require.ErrorContains(t, err, "the request to broker 2 failed")
		_, damaged := p.partition("damaged")
		p.corrupt(2, checkpointOf(damaged))
		p.open(withoutRebalancing(p.founder(2)))

		done, err := p.recoverWithout(false, 4, 5)
		require.NoError(t, err)
		empty := map[string]bool{}
		for _, k := range done.Partitions {
			empty[k.Topic] = k.Empty
		}
		require.Equal(t, map[string]bool{"minority": false, "damaged": true, "gone": true, "bucket": true}, empty)
		p.requireContinues("minority", 3)
		p.requireContinues("damaged", 0)
		p.requireContinues("gone", 0)
		require.Len(t, p.glob(2, "partitions/quarantine/*.discarded"), 1)
		intact, _ := p.partition("intact")
		p.append(intact, 3)
		p.asOperator(func(ctx context.Context, c *client.Client) {
			kv, err := c.Bucket(ctx, "bucket")
			require.NoError(t, err)
			_, err = kv.Put(ctx, "key", []byte("value"))
			require.NoError(t, err)
			entry, err := kv.Get(ctx, "key")
			require.NoError(t, err)
			require.GreaterOrEqual(t, uint64(entry.Revision), uint64(state.OffsetStep))
		})
		p.launch(1, 4, 5)()
		p.awaitReplicated()
		p.requireRunning()
	})
}

func TestLearnersRecoverTheCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := newClusterWith(t, 1, withoutRebalancing)
		p.placeTopic("calls", wire.TopicConfig{}, 1)
		p.open(withoutRebalancing(p.joiner(2)))
		p.publish(3)
		p.await("settled", p.settled)
		require.Equal(t, []protocol.BrokerID{1}, p.any().meta.Image().Meta.Brokers())

		tp, placed := p.partition("calls")
		_, err := p.any().meta.AlterTopic(t.Context(), wire.AlterTopic{Name: "calls", Replicas: new(uint32(2))})
		require.NoError(t, err)
		require.Eventually(t, func() bool {
			replica, ok := p.brokers[2].controller.Get(tp)
			return ok && replica.FSM().LastAppend() != 0
		}, soon, time.Millisecond)
		p.close(1)
		require.False(t, p.any().node.Votes(placed.Shard))
		_, err = p.recoverWithout(false, 1)
		require.NoError(t, err)
		p.requireContinues("calls", 3)
		p.open(p.joiner(3))
		p.open(p.joiner(4))
		p.awaitReplicated()
	})
}

// The lease expires meanwhile, because no cut succeeds without a majority.
func TestTheArchiveContinuesAfterARecovery(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 3, func(c *Config) { c.Archive.Lease = minArchiveLease; *c = withoutRebalancing(*c) })
		r.placeTopic("calls", wire.TopicConfig{}, 1, 2, 3)
		r.placeTopic("gone", wire.TopicConfig{}, 2)
		r.publish(2)
		r.flush()
		r.await("settled", r.settled)
		r.close(3)
		r.publish(2)
		before := r.flush()
		r.closeAll()
		lostAt := time.Now()
		time.Sleep(time.Minute)
		r.open(r.configure(r.founder(3)))
		_, err := r.recoverWith(client.RecoverOptions{Source: wire.RecoverFromSurvivors}, 1, 2)
		require.NoError(t, err)
		require.Less(t, r.any().meta.Image().Timeline.LostSinceMs, lostAt.UnixMilli())
		r.requireContinues("calls", 2)
		r.requireContinues("gone", 0)

		after := r.flush()
		require.Equal(t, before.Timeline.ID, after.Timeline.ID)
		require.EqualValues(t, 1, after.Cut.Generation)
		require.Equal(t, []int{state.OffsetStep + 1}, r.restored(after.Cut.Seq, "calls"))
		require.Equal(t, []int{4}, r.restored(before.Cut.Seq, "gone"), "the archive still has what the cluster has lost")
		r.requireRunning()

		r.close(3)
		r.open(r.configure(r.founder(1)))
		r.open(r.configure(r.founder(2)))
		r.await("the archive stops the lost majority", func() bool { return len(r.brokers[1].fatal)+len(r.brokers[2].fatal) > 0 })
	})
}

// TestRecoverySurvivesPowerLosses repeats a recovery from what two survivors have on their disks before a sync.
// `make sweep` tries every sync.
func TestRecoverySurvivesPowerLosses(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T) {
		disk, states := host.FS.(*storefs.Mem), make(chan *storefs.Mem, 1000)
		var recording atomic.Bool
		host.FS = storefs.Faulty(disk, func(op storefs.Op, _ string) error {
			if recording.Load() && (op == storefs.OpSync || op == storefs.OpDatasync || op == storefs.OpSyncDir) {
				states <- disk.CrashClone(rand.New(rand.NewPCG(uint64(len(states)), 0)))
			}
			return nil
		})
		p := newClusterWith(t, 5, withoutRebalancing)
		p.placeTopic("calls", wire.TopicConfig{}, 1, 2, 3, 4, 5)
		p.placeTopic("gone", wire.TopicConfig{}, 3)
		p.publish(2)
		p.close(1)
		p.publish(1)
		p.placeTopic("late", wire.TopicConfig{}, 2, 3, 4)
		p.close(3, 4, 5)
		p.open(p.founder(1))
		recording.Store(true)
		_, err := p.recoverWithout(false, 3, 4, 5)
		recording.Store(false)
		require.NoError(t, err)

		for i := range len(states) {
			p.closeAll()
			if host.FS = <-states; i%16 != 0 && os.Getenv("SWEEP") != "all" {
				continue
			}
			p.log.text.Reset()
			fmt.Fprintln(&p.log, "power loss", i)
			p.open(p.founder(1))
			p.open(p.founder(2))
			_, err := p.recoverWithout(false, 3, 4, 5)
			require.NoError(t, err)
			for topic, kept := range map[string]int{"calls": 3, "gone": 0, "late": 0} {
				p.requireContinues(topic, kept)
			}
			p.await("the lost brokers have left", func() bool { return p.ready() && len(p.any().meta.Image().Brokers()) == 2 })
			require.Zero(t, p.log.count("level=ERROR"))
			p.requireRunning()
		}
	})
}
