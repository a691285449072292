package broker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backup/replay"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// archiverRig is a cluster whose brokers write to a store that can fail.
type archiverRig struct {
	*testCluster
	store   objectstoretest.Memory
	archive *archive.Archive
	change  func(*Config)
	hangs   atomic.Value // the prefix of the names whose requests get no answer; empty: none
	writes  atomic.Int64 // without the confirmations that nothing has changed
}

func newArchiverRig(t *testing.T, brokers int, change func(*Config)) *archiverRig {
	r := &archiverRig{change: change}
	r.archive = archive.New(&r.store, nil)
	r.hangs.Store("")
	r.testCluster = newClusterWith(t, brokers, r.configure)
	return r
}

func (r *archiverRig) configure(cfg Config) Config {
	cfg.Archive.URL, cfg.Raft.CompactBytes = "file:///archive", 1<<20
	cfg.machine.Store = func(string) objectstore.Store {
		return &objectstoretest.Faulty{Store: &r.store, Intercept: r.intercept}
	}
	if r.change != nil {
		r.change(&cfg)
	}
	return cfg
}

func (r *archiverRig) intercept(ctx context.Context, c objectstoretest.Call, do func() error) error {
	if prefix := r.hangs.Load().(string); prefix != "" && strings.HasPrefix(c.Name, prefix) {
		<-ctx.Done()
		return errors.New("the store hangs")
	}
	if c.Writes() && c.Name != "idle" {
		r.writes.Add(1)
	}
	return do()
}

func (r *archiverRig) restart(ids ...protocol.BrokerID) {
	for _, id := range ids {
		if r.brokers[id] != nil {
			r.close(id)
		}
		r.open(r.configure(r.founder(id)))
	}
	r.await("ready", r.ready)
}

// flush returns a state that has all changes so far.
func (r *archiverRig) flush() *archive.State {
	r.t.Helper()
	err := r.any().archiver.Flush(r.t.Context())
	for i := 0; err != nil && i < 10; i++ {
		err = r.any().archiver.Flush(r.t.Context())
	}
	require.NoError(r.t, err)
	s, err := r.archive.State(r.t.Context(), 0)
	require.NoError(r.t, err)
	return s
}

// restored replays a cut, which checks its hashes, and returns the next offsets of a topic's partitions.
func (r *archiverRig) restored(seq uint64, topic string) (next []int) {
	r.t.Helper()
	disk := storefs.NewMem()
	replayer, err := replay.Open(replay.Config{Archive: r.archive, FS: disk, Dir: "/partitions", Select: func(*meta.Topic) bool { return true }})
	require.NoError(r.t, err)
	defer replayer.Close()
	require.NoError(r.t, replayer.Advance(r.t.Context(), seq, []protocol.BrokerID{1}))
	result, err := replayer.Finish()
	require.NoError(r.t, err)
	s, err := r.archive.State(r.t.Context(), seq)
	require.NoError(r.t, err)
	require.Len(r.t, s.Groups, result.Meta.Image().Partitions+1, "the groups of cut %d", seq)
	if t, ok := result.Meta.Image().TopicNamed(topic); ok {
		for _, p := range t.Partitions {
			st, _, err := fsm.ReadCheckpoint(disk, filepath.Join("/partitions", fmt.Sprint(p.Shard), "data"))
			require.NoError(r.t, err)
			next = append(next, int(st.Next))
		}
	}
	return next
}

// fill appends 16 records to the topic "t" of a single broker, which makes Raft compact its log.
func (r *archiverRig) fill() (shard uint64) {
	topic, _ := r.any().meta.Image().TopicNamed("t")
	tp := protocol.TopicPartition{Topic: topic.ID}
	for range 16 {
		publishValue(r.t, r.any(), topic, r.sent[tp], make([]byte, 128<<10))
		r.sent[tp]++
		time.Sleep(200 * time.Millisecond)
	}
	return topic.Partitions[0].Shard
}

func (r *archiverRig) awaitError(text string) *wire.ArchiveStatus {
	r.t.Helper()
	r.await(text, func() bool { return strings.Contains(r.any().status().Archive.Error, text) })
	return r.any().status().Archive
}

// Each record is published only after the one before it, in another partition, so a cut must hold a prefix of them.
func TestArchiverCutsKeepCausalOrder(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 3, nil)
		r.topic("t", 3, 3)
		r.publish(1)
		first := r.flush().Cut.Seq
		burst := func() {
			for i := range 6 {
				time.Sleep(50 * time.Millisecond)
				var wg sync.WaitGroup
				wg.Go(func() { r.any().archiver.Flush(t.Context()) })
				if i == 3 {
					r.topic(fmt.Sprint("u", len(r.sent)), 1, 3)
				}
				r.publish(1)
				r.publish(1)
				wg.Wait()
			}
		}
		burst()
		coordinator := r.any().meta.Leader()
		r.close(coordinator)
		r.flush()
		burst()
		r.restart(coordinator)
		r.open(r.configure(r.joiner(4)))
		burst()
		r.await("settled", r.settled)
		last := r.flush().Cut.Seq
		require.Greater(t, last, first+10)
		for seq := first; seq < last; seq++ {
			next := r.restored(seq, "t")
			require.True(t, next[0] >= next[1] && next[1] >= next[2] && next[2] >= next[0]-1, "cut %d has %v", seq, next)
		}
		require.Equal(t, []int{37, 37, 37}, r.restored(last, "t"))
	})
}

func TestArchiverHoldStopsCommitsUntilItExpires(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 1, nil)
		r.topic("t", 1, 1)
		r.publish(1)
		ledger := r.any().node.Ledger()
		require.True(t, ledger.Hold(1, 300*time.Millisecond))
		require.False(t, ledger.Hold(2, time.Hour))
		before := ledger.Report(raftnode.LedgerVersion{}).Version
		during := make(chan raftnode.LedgerReport, 1)
		time.AfterFunc(200*time.Millisecond, func() { during <- ledger.Report(before) })
		r.publish(1)
		require.False(t, ledger.Release(1), "the record was committed during the hold")
		require.Empty(t, (<-during).Logs)
		require.NotEmpty(t, ledger.Report(before).Logs)
	})
}

func TestArchiverLeavesAnIdleClusterIdle(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 3, nil)
		r.topic("t", 3, 3)
		r.publish(1)
		time.Sleep(20 * time.Second)
		writes := r.writes.Load()
		time.Sleep(20 * time.Second)
		require.Equal(t, writes, r.writes.Load())
		r.topic("other", 1, 3) // its cut needs the positions of the quiescent replicas
		require.Equal(t, []int{1, 1, 1}, r.restored(r.flush().Cut.Seq, "t"))
		for _, b := range r.brokers {
			require.NotContains(t, b.node.Active(), raftnode.FirstPartitionShard)
			r.await("no lag", func() bool { s := b.status().Archive; return s.LagMillis == 0 && s.Error == "" })
		}
	})
}

// In nats-server#6206, an origin that was created again stalled its copy.
func TestArchiverKeepsTheLastRecordsOfADeletedTopic(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 3, nil)
		for id, b := range r.brokers {
			r.topic("t", 2, 3)
			r.publish(int(id))
			_, err := b.meta.DeleteTopic(t.Context(), wire.DeleteTopic{Name: "t"})
			require.NoError(t, err)
			cut := r.flush().Cut
			require.Len(t, cut.Removed, 2)
			require.Empty(t, r.restored(cut.Seq, "t"))
			require.Equal(t, []int{int(id), int(id)}, r.restored(cut.Seq-1, "t"))
		}
	})
}

// In issue 820 of Aiven's tiering plugin an upload hung for ever, and in redpanda#8945 retention stalled the uploads.
func TestArchiverOutlastsAHangingStore(t *testing.T) {
	for _, buffer := range []Bytes{1 << 30, 512 << 10} {
		simulate(t, func(t *testing.T) {
			r := newArchiverRig(t, 1, func(c *Config) { c.Archive.Buffer = buffer })
			r.topic("t", 1, 1)
			r.flush()
			r.hangs.Store("c")
			shard := r.fill()
			r.restart(1)
			r.fill()
			s := r.awaitError("hangs")
			require.Greater(t, s.LagMillis, uint64(5000))
			require.NotZero(t, s.RetainedBytes)
			require.LessOrEqual(t, s.RetainedBytes, uint64(buffer))
			r.hangs.Store("")
			state := r.flush()
			require.Equal(t, buffer < 1<<20, state.Groups[shard].Base != nil, "only lost entries need a base")
			require.Len(t, state.Cut.Gaps, 1)
			require.Equal(t, []int{32}, r.restored(state.Cut.Seq, "t"))
			r.await("an empty buffer", func() bool { s := r.any().status().Archive; return s.RetainedBytes+s.LagMillis == 0 })
		})
	}
}

func TestArchiverBeginsWithBasesOfExistingData(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 1, func(c *Config) { c.Archive.URL = "" })
		r.topic("t", 1, 1)
		shard := r.fill()
		r.change = nil
		r.hangs.Store("bases/")
		r.restart(1)
		r.fill()
		require.EqualValues(t, 1, r.any().status().Archive.MissingBases)
		require.Empty(t, r.store.Names("cuts/"))
		r.hangs.Store("")
		require.NotNil(t, r.flush().Groups[shard].Base)
		r.publish(1)
		s := r.flush()
		require.NotNil(t, s.Cut.Groups[len(s.Cut.Groups)-1].Check)
		require.Equal(t, []int{33}, r.restored(s.Cut.Seq, "t"))
	})
}

// In litestream#1084 pruning broke restores, and in kafka#15817 failed uploads left objects behind.
func TestArchiverPrunesAndComesToRest(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 1, func(c *Config) { c.Archive.Retention = 5 * time.Second })
		r.topic("t", 2, 1)
		r.flush()
		r.hangs.Store("cuts/")
		r.publish(1)
		time.Sleep(2 * time.Second)
		r.hangs.Store("")
		r.restart(1)
		for i := range 12 {
			r.publish(1)
			s := r.flush()
			if i%4 == 0 {
				r.restored(s.Cut.Oldest, "none")
			}
			time.Sleep(time.Second)
		}
		time.Sleep(time.Minute)
		writes := r.writes.Load()
		time.Sleep(30 * time.Second)
		require.Equal(t, writes, r.writes.Load())
		require.Empty(t, r.store.Names("commands/"))
		require.Equal(t, []int{13, 13}, r.restored(r.flush().Cut.Oldest, "t"))
	})
}

func TestArchiverDoesNotWriteAForeignArchive(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 1, nil)
		r.flush()
		r.closeAll()
		r.testCluster = newCluster(t, 1)
		r.await("the level", func() bool { return r.any().meta.Image().Level >= meta.LevelSafeguards })
		writes := r.writes.Load()
		r.restart(1)
		require.True(t, r.awaitError("belongs to another cluster").Foreign)
		r.topic("t", 1, 1)
		r.publish(1)
		_, err := r.any().meta.DeleteTopic(t.Context(), wire.DeleteTopic{Name: "t", Unarchived: true})
		require.NoError(t, err)
		require.Equal(t, writes, r.writes.Load())
	})
}

func TestArchiverNamesBrokersWithAnotherStore(t *testing.T) {
	for want, change := range map[string]func(*Config){
		"its archive.url is file:///": func(c *Config) { c.Archive.URL = fmt.Sprint("file:///", c.Broker) },
		"do not share one store": func(c *Config) {
			own := new(objectstoretest.Memory)
			c.Archive.URL, c.Archive.AllowUnencrypted = "s3://archive", true // An empty directory would count as unmounted.
			c.machine.Store = func(string) objectstore.Store { return own }
		},
	} {
		simulate(t, func(t *testing.T) {
			r := newArchiverRig(t, 2, change)
			r.topic("t", 2, 1)
			r.publish(1)
			r.awaitError(want)
		})
	}
}

func TestArchiverFinishesBeforeAStop(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newArchiverRig(t, 1, nil)
		r.topic("t", 1, 1)
		r.publish(3)
		require.NoError(t, r.any().Drain(t.Context()))
		r.closeAll()
		head, err := r.archive.Head(t.Context())
		require.NoError(t, err)
		require.Equal(t, []int{3}, r.restored(head, "t"))
	})
}

// fillingFS has little free space once low is set.
type fillingFS struct {
	storefs.FS
	low atomic.Bool
}

func (f *fillingFS) Space(name string) (storefs.Volume, error) {
	v, err := f.FS.Space(name)
	if f.low.Load() {
		v.Free = 900 << 20
	}
	return v, err
}

func TestArchiverKeepsNoLogOnALowDisk(t *testing.T) {
	simulate(t, func(t *testing.T) {
		disk := &fillingFS{FS: host.FS}
		r := newArchiverRig(t, 1, func(c *Config) { c.machine.FS, c.Limits.DiskReserve = disk, 1<<30 })
		r.topic("t", 1, 1)
		r.flush()
		r.hangs.Store("c")
		r.fill()
		require.NotZero(t, r.any().status().Archive.RetainedBytes)
		disk.low.Store(true)
		r.await("the buffer is given up", func() bool { return r.any().status().Archive.RetainedBytes == 0 })
		r.hangs.Store("")
		require.Equal(t, []int{16}, r.restored(r.flush().Cut.Seq, "t"))
	})
}

func TestArchiverSettingsAreChecked(t *testing.T) {
	dir := t.TempDir()
	key := filepath.Join(dir, "key")
	require.NoError(t, os.WriteFile(key, []byte("short"), 0o600))
	c := checker{Config: Config{DataDir: dir, Archive: ArchiveConfig{URL: "file://" + key + "/below", KeyFile: key}}}
	c.checkArchive()
	require.ErrorContains(t, errors.Join(c.errs...), "needs at least 32")
	require.Regexp(t, "inside data_dir.*cannot write", fmt.Sprint(c.warnings))

	c = checker{Config: Config{DataDir: dir + "/data", Archive: ArchiveConfig{URL: "file://" + dir + "/not/yet"}}}
	c.checkArchive()
	require.Empty(t, c.warnings)
	require.Empty(t, c.errs)
}
