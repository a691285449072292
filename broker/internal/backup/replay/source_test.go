package replay

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/broker/internal/backup/base"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/seglog"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/internal/archive"
	"github.com/trunkline/trunkline/internal/engine/keyindex"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/objectstore"
	"github.com/trunkline/trunkline/internal/objectstore/objectstoretest"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// source stands in for a cluster and its archiver. It has one machine for each group.
type source struct {
	maxOpen int // the Config.Limit of its followers
	t       testing.TB
	fs      storefs.FS
	dir     string
	store   objectstore.Store
	archive *archive.Archive
	state   *archive.State
	service *meta.Service
	shards  map[uint64]*shard
	oldest  uint64
	hashes  map[uint64]map[uint64][32]byte // by cut and shard
}

type shard struct {
	machine
	partition *fsm.Machine
	sequence  protocol.Sequence
	next      archive.Group // what the next cut says
	blocks    [][]byte
}

var one = []protocol.BrokerID{1}

func newSource(t testing.TB) *source {
	return sourceOn(t, storefs.NewMem(), "/source", &objectstoretest.Memory{})
}

func sourceOn(t testing.TB, fsys storefs.FS, dir string, store objectstore.Store) *source {
	s := &source{t: t, fs: fsys, dir: dir, store: store, archive: archive.New(store, nil), hashes: map[uint64]map[uint64][32]byte{}}
	s.service = meta.New(meta.Config{Self: 1, Node: s})
	s.shards = map[uint64]*shard{raftnode.MetaShard: {machine: s.service.Machine(), next: archive.Group{Shard: raftnode.MetaShard}}}
	_, err := s.service.RaiseLevel(t.Context(), meta.LevelRelease05, nil)
	require.NoError(t, err)
	for id := range protocol.BrokerID(2) {
		require.NoError(t, s.service.RegisterBroker(t.Context(), meta.Broker{
			ID: id + 1, Listen: fmt.Sprint("l:", id+1), Admin: fmt.Sprint("a:", id+1), RaftAddr: fmt.Sprint("r:", id+1),
			DirID: meta.DirID{byte(id + 1)}, Levels: protocol.Levels{Lowest: meta.LevelFirst, Highest: meta.LevelRelease05},
		}))
	}
	return s
}

func (s *source) Leader() protocol.BrokerID     { return 1 }
func (s *source) Barrier(context.Context) error { return nil }

func (s *source) Propose(_ context.Context, cmd []byte) ([]byte, error) {
	result, err := s.service.Machine().Update(sm.Entry{Index: s.shards[raftnode.MetaShard].log(cmd), Cmd: cmd})
	return result.Data, err
}

func (sh *shard) log(cmd []byte) uint64 {
	sh.next.Index++
	sh.blocks = append(sh.blocks, archive.AppendEntry(nil, sh.next.Index, cmd))
	return sh.next.Index
}

// create creates a topic with one partition on broker 1.
func (s *source) create(name string, config wire.TopicConfig) *shard {
	topic, err := s.service.CreateTopic(s.t.Context(), wire.CreateTopic{
		Name: name, Partitions: 1, Replicas: 1, Config: config, Assignment: &wire.Assignment{Partitions: [][]protocol.BrokerID{one}},
	})
	require.NoError(s.t, err)
	id := topic.Partitions[0].Shard
	m := fsm.New(fsm.Config{
		FS: s.fs, Dir: filepath.Join(s.dir, fmt.Sprint(id), dataDir), Partition: protocol.TopicPartition{Topic: topic.ID},
		Seglog: seglog.Options{SegmentBytes: int64(config.SegmentBytes)},
	})
	_, err = m.Open(nil)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { m.Close() })
	sh := &shard{machine: m, partition: m, next: archive.Group{Shard: id, Topic: name, Position: archive.Position{Term: 2}}}
	s.shards[id] = sh
	if s.command(sh, state.EpochBegin(2, 1, 1, 0)); config.Compacted {
		s.do(sh, state.KeysConfigure(keyindex.Config{MaxKeys: 1000, MaxLeases: 1, MaxBytes: 1 << 30, TombstoneMillis: 1000}))
	}
	return sh
}

func (s *source) command(sh *shard, cmd []byte) {
	require.NoError(s.t, sh.ApplyArchived([]archive.Entry{{Index: sh.log(cmd), Cmd: cmd}}))
}

func (s *source) do(sh *shard, op state.Op) {
	var b state.Builder
	epoch, _ := sh.partition.Leader()
	b.Reset(state.VersionSafeguards, epoch, time.Now().UnixMilli())
	b.Add(op)
	s.command(sh, b.Bytes())
}

// publish appends n batches of one record.
func (s *source) publish(sh *shard, n, size int) {
	_, before := sh.partition.Bounds()
	for range n {
		builder := batch.NewBuilder(batch.None)
		require.NoError(s.t, builder.Add(batch.Record{Key: fmt.Append(nil, sh.sequence%50), Value: make([]byte, size)}))
		b, err := builder.Build(nil, 7, 0, sh.sequence)
		require.NoError(s.t, err)
		s.do(sh, state.Append(b))
		sh.sequence++
	}
	_, after := sh.partition.Bounds()
	require.EqualValues(s.t, n, after-before)
}

// base uploads a base for the next cut.
func (s *source) base(sh *shard) *archive.Base {
	var err error
	if sh.partition == nil {
		sh.next.Base, err = base.UploadMetadata(s.t.Context(), s.archive, s.service.Machine(), s.seq())
	} else {
		sh.next.Base, err = base.UploadPartition(s.t.Context(), s.archive, sh.partition, s.seq(), s.state.Groups[sh.next.Shard].Base)
	}
	require.NoError(s.t, err)
	sh.next.Base.Index = sh.next.Index
	return sh.next.Base
}

// loseLog replaces the commands since the last cut with a base.
func (s *source) loseLog(sh *shard) { sh.next.After, sh.blocks = s.base(sh).Index, nil }

func (s *source) seq() uint64 {
	if s.state == nil {
		return 0
	}
	return s.state.Cut.Seq
}

func (s *source) cut(changes ...func(*archive.Cut)) uint64 {
	ctx, w := s.t.Context(), s.archive.NewCommandWriter(s.seq()+1)
	c := archive.Cut{TimeMs: time.Now().UnixMilli(), Oldest: s.oldest}
	if s.state == nil {
		c.Timeline = &archive.Timeline{ID: "first", Site: "a"}
	}
	for id, sh := range s.shards {
		g := sh.next
		if topic, exists := s.service.Image().TopicNamed(g.Topic); g.Topic != "" && (!exists || topic.Partitions[0].Shard != id) {
			c.Removed = append(c.Removed, id)
			delete(s.shards, id)
			continue
		}
		for _, block := range sh.blocks {
			ref, err := w.Add(ctx, block)
			require.NoError(s.t, err)
			g.Commands = append(g.Commands, ref)
		}
		if hash, known := sh.HashAt(g.Index); known && len(g.Commands) > 0 {
			g.Check = &archive.Check{Index: g.Index, Hash: hash[:]}
		}
		if g.Index > g.After || g.Base != nil {
			c.Groups = append(c.Groups, g)
		}
		sh.next.After, sh.next.Base, sh.blocks = g.Index, nil, nil
	}
	for _, change := range changes {
		change(&c)
	}
	require.NoError(s.t, w.Flush(ctx))
	var err error
	s.state, err = s.archive.Append(ctx, s.state, c)
	require.NoError(s.t, err)
	s.hashes[s.seq()] = map[uint64][32]byte{raftnode.MetaShard: s.service.Machine().Summary(true).Tables}
	for id, sh := range s.shards {
		if sh.partition != nil {
			s.hashes[s.seq()][id] = sh.partition.Summary(true).Tables
		}
	}
	return s.seq()
}

// prune makes the latest cut the oldest, with new bases.
func (s *source) prune() {
	for _, sh := range s.shards {
		s.base(sh)
	}
	for s.cut(); s.state.Cut.FullSeq != s.seq(); {
		s.cut()
	}
	s.oldest = s.seq()
	s.cut()
	require.NoError(s.t, s.archive.Prune(s.t.Context(), s.oldest))
}

// promote begins a timeline of site b. The source's machines stay behind as those of the former primary.
func (s *source) promote(parent uint64) uint64 {
	from, err := s.archive.State(s.t.Context(), parent)
	require.NoError(s.t, err)
	c, err := archive.NewTimeline(s.state, from, archive.Timeline{
		Site: "b", Members: []archive.Member{{Broker: 1, DirID: strings.Repeat("b", 32), Raft: "b:1"}},
	})
	require.NoError(s.t, err)
	require.NoError(s.t, s.archive.Publish(s.t.Context(), c))
	s.state = s.state.Next(c)
	fresh := s.follower(storefs.NewMem())
	require.NoError(s.t, fresh.Advance(s.t.Context(), c.Seq, one))
	s.hashes[c.Seq] = fresh.hashes()
	return c.Seq
}

// follower is a Replayer that counts its reads.
type follower struct {
	*Replayer
	s *source

	mu    sync.Mutex
	reads map[string]int // by the first directory of the object
	fault func(name string) error
}

func (s *source) follower(fsys storefs.FS) *follower {
	f := &follower{s: s, reads: map[string]int{}, fault: func(string) error { return nil }}
	store := &objectstoretest.Faulty{Store: s.store, Intercept: func(_ context.Context, c objectstoretest.Call, do func() error) error {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.reads[strings.Split(c.Name, "/")[0]]++
		if c.Writes() {
			s.t.Errorf("a replay has written %s", c.Name)
		}
		return cmp.Or(f.fault(c.Name), do())
	}}
	var err error
	f.Replayer, err = Open(Config{Archive: archive.New(store, nil), FS: fsys, Dir: s.dir, Self: 1, Limit: meta.ReplicaLimit{Replicas: s.maxOpen}})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { f.Close() })
	return f
}

func (f *follower) hashes() map[uint64][32]byte {
	hashes := map[uint64][32]byte{raftnode.MetaShard: f.metadata.metadata.Summary(true).Tables}
	for id, g := range f.groups {
		require.NoError(f.s.t, f.makeRoom(f.s.t.Context(), 0, []*group{g}))
		require.NoError(f.s.t, f.unpark(g))
		hashes[id] = g.partition.Summary(true).Tables
	}
	return hashes
}

// reach advances to a cut, compares the whole state with the source's, and returns the reads.
func (f *follower) reach(seq uint64) map[string]int {
	f.s.t.Helper()
	require.NoError(f.s.t, f.Advance(f.s.t.Context(), seq, one))
	require.Equal(f.s.t, f.s.hashes[seq], f.hashes())
	f.mu.Lock()
	defer f.mu.Unlock()
	defer clear(f.reads)
	return maps.Clone(f.reads)
}
