// Package salvage reads the records of replicas from a broker's files, without a broker, whatever is damaged or missing. It never writes
// to them. [Replay] builds such files from an archive.
//
// A replica's records have two sources, which are merged by offset: its segments, and a replay of its Raft log, which alone has the newest
// records after a crash. The checkpoint, the replica's identity file and the metadata each say which partition it is; one of them is enough.
// A compacted partition has a third source: its key index supplies the latest records at the offsets that the others lack.
package salvage

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"

	"github.com/trunkline/trunkline/broker/internal/backup/replay"
	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/broker/internal/raft/raftnode"
	"github.com/trunkline/trunkline/broker/internal/replica/fsm"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Source is a data directory, or one partition directory and what can be read of the data directory around it.
type Source struct {
	Root    string            // nothing below it may be changed
	Cluster string            // empty if unknown
	Broker  protocol.BrokerID // 0 if unknown
	Topics  []*Topic
	// Tail says that a former primary has set these replicas aside. They yield only the records that the archive lacks.
	Tail bool

	partitions string // the directory of the replicas that the journal belongs to
	warn       func(error)
	storage    *raftnode.Storage               // nil if the journal is not readable
	logs       map[uint64]*raftnode.ReplicaLog // of storage, by shard
	image      *meta.Image
}

// Topic is a topic of which the source has replicas.
type Topic struct {
	ID     protocol.TopicID // 0 if unknown
	Name   string           // made up of the ID or the directory's name if unknown
	Config wire.TopicConfig
	// Partitions and Replication are 0, and so is Config, if the metadata is not readable or no longer has the topic.
	Partitions, Replication int
	Replicas                []*Replica
}

// Open finds the replicas in path, which is the data directory of a stopped broker, one partition directory, or a
// directory partitions/unreplicated/N. warn is told of each file that a salvage has to do without.
func Open(path string, warn func(error)) (*Source, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	s := &Source{Root: path, warn: warn, image: &meta.Image{}}
	dirs := []string{path}
	switch {
	case replay.JournalOf(path) != "":
		s.Root, s.Tail = filepath.Join(path, "../../.."), true
		s.openRaft(path, replay.JournalOf(path))
		dirs = storefs.Glob(storefs.OS, path, "[0-9]*")
	case holdsAny(path, "identity", "data/checkpoint") || hasLog(path):
		for up := filepath.Dir(path); up != filepath.Dir(up) && s.Root == path; up = filepath.Dir(up) {
			if filepath.Base(up) == "partitions" {
				s.Root = filepath.Dir(up)
			}
		}
		if parent := filepath.Dir(path); replay.JournalOf(parent) != "" {
			s.openRaft(parent, replay.JournalOf(parent))
		} else {
			s.openRaft(filepath.Join(s.Root, "partitions"), filepath.Join(s.Root, "raft"))
		}
	case holdsAny(path, "partitions", "raft"):
		if inUse(path) {
			return nil, fmt.Errorf("a broker is running in %s: stop it, or name the directory of one offline partition", path)
		}
		s.openRaft(filepath.Join(path, "partitions"), filepath.Join(path, "raft"))
		dirs = s.partitionDirs()
	default:
		return nil, fmt.Errorf("%s is neither a data directory nor a partition directory", path)
	}
	var id struct {
		Cluster string            `json:"cluster"`
		Broker  protocol.BrokerID `json:"broker"`
	}
	if readJSON(filepath.Join(s.Root, "identity.json"), &id) == nil {
		s.Cluster, s.Broker = id.Cluster, id.Broker
	}
	for _, dir := range dirs {
		s.add(dir)
	}
	for _, t := range s.Topics {
		if t.Name == "" {
			t.Name = fmt.Sprint("topic-", t.ID)
			warn(fmt.Errorf("the name of topic %d is lost: it is called %s", t.ID, t.Name))
		}
	}
	return s, nil
}

// Close releases the files.
func (s *Source) Close() error {
	if s.storage == nil {
		return nil
	}
	return s.storage.Close()
}

func hasLog(dir string) bool {
	logs, _ := fsm.LogDirs(storefs.OS, filepath.Join(dir, "data")) // a missing directory has none
	return len(logs) > 0
}

func holdsAny(dir string, names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	})
}

// inUse reports whether a broker holds the lock of a data directory.
func inUse(dir string) bool {
	lock, err := os.Open(filepath.Join(dir, "lock"))
	if err != nil {
		return false
	}
	defer lock.Close()
	return errors.Is(syscall.Flock(int(lock.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

func readJSON(path string, v any) error {
	text, err := storefs.ReadFile(storefs.OS, path, 1<<20)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

// openRaft opens the journal and replays the metadata, as far as they are readable.
func (s *Source) openRaft(partitions, raft string) {
	if s.partitions = partitions; !holdsAny(raft, "host") {
		if im := replay.StoredImage(storefs.OS, partitions); im != nil {
			s.image = im
			s.warn(errors.New("this is the directory of a standby, which has no journal and may lack the latest records"))
			return
		}
	}
	var err error
	for range 3 { // a running broker may write to the journal while it is read, which looks like damage
		if s.storage, err = raftnode.LoadOffline(raft); err == nil || !inUse(s.Root) {
			break
		}
	}
	if err == nil {
		s.logs, err = s.storage.Logs()
	}
	if err != nil {
		s.warn(fmt.Errorf("the journal is not readable, so only segments are copied: %w", err))
		return
	}
	machine := meta.NewMachine()
	if err := replayMetadata(s.logs[raftnode.MetaShard], machine); err != nil {
		s.warn(fmt.Errorf("the metadata is not readable to its end: %w", err))
	}
	s.image = machine.Image()
}

func replayMetadata(log *raftnode.ReplicaLog, machine *meta.Machine) error {
	if log == nil {
		return errors.New("the journal does not have it")
	}
	var after uint64
	if !log.Has(1) {
		content, index, err := log.Snapshot()
		if err == nil && index > 0 {
			err = machine.RecoverFromSnapshot(bytes.NewReader(content), nil, nil)
		}
		if after = index; err != nil {
			return err
		}
	}
	var refused error
	err := log.Commands(after, func(cmd []byte, _ bool) bool {
		_, _, refused = machine.Apply(cmd)
		return refused == nil
	})
	return errors.Join(err, refused)
}

// partitionDirs returns the directory of each replica that the broker had, even if only its Raft log is left. It leaves out those
// whose removal had begun, and the quarantine.
func (s *Source) partitionDirs() (dirs []string) {
	root, shards := s.partitions, map[uint64]bool{}
	entries, err := os.ReadDir(root)
	if err != nil {
		s.warn(err)
	}
	for _, e := range entries {
		if shard, err := strconv.ParseUint(e.Name(), 10, 64); err == nil {
			shards[shard] = true
		}
	}
	for shard := range s.logs {
		shards[shard] = true
	}
	for _, shard := range slices.Sorted(maps.Keys(shards)) {
		if name := strconv.FormatUint(shard, 10); shard >= raftnode.FirstPartitionShard && !holdsAny(root, name+".deleted") {
			dirs = append(dirs, filepath.Join(root, name))
		}
	}
	return dirs
}

// identity is the part of a replica's identity file that a salvage uses. The file has no checksum, so it counts last.
type identity struct {
	Topic     protocol.TopicID   `json:"topic"`
	Partition protocol.Partition `json:"partition"`
	Name      string             `json:"name"`
}

// add finds out which partition a directory holds, and adds it to its topic.
func (s *Source) add(dir string) *Replica {
	r := &Replica{Dir: dir, warn: s.warn}
	if s.Tail {
		r.fork = new(replay.ReadFork(storefs.OS, dir))
	}
	var id identity
	if readJSON(filepath.Join(dir, "identity"), &id) != nil || id.Partition >= protocol.MaxPartitions {
		id = identity{}
	}
	var placed protocol.TopicPartition
	// The Raft log belongs to the directory in its regular place. A quarantined copy may have another history.
	if shard, err := strconv.ParseUint(filepath.Base(dir), 10, 64); err == nil && filepath.Dir(dir) == s.partitions {
		r.log, placed = s.logs[shard], s.partitionOf(shard)
	}
	var tp protocol.TopicPartition
	var err error
	if r.checkpoint, tp, err = fsm.ReadCheckpoint(storefs.OS, filepath.Join(dir, "data")); err != nil {
		r.checkpointErr, tp = err, cmp.Or(placed, protocol.TopicPartition{Topic: id.Topic, Partition: id.Partition})
	} else if cmp.Or(placed, tp) != tp {
		r.log = nil
	}
	r.Partition = tp.Partition
	t := s.topic(tp.Topic)
	t.Replicas = append(t.Replicas, r)
	r.newest = sync.OnceValue(r.replayNewest)
	r.subscriptions, r.queueRetention = s.image.Subscriptions(t.ID), t.Config.QueueRetention
	switch {
	case tp.Topic == 0:
		t.Name = fmt.Sprint("unknown-", len(s.Topics))
		s.warn(fmt.Errorf("nothing says which partition %s holds: it becomes partition 0 of %s", dir, t.Name))
	case t.Name == "" && id.Topic == tp.Topic && protocol.ValidName(id.Name):
		t.Name = id.Name
	}
	return r
}

// partitionOf returns the partition of a shard, or zero if the metadata does not have it.
func (s *Source) partitionOf(shard uint64) protocol.TopicPartition {
	for _, t := range s.image.Topics() {
		if i := slices.IndexFunc(t.Partitions, func(p meta.Partition) bool { return p.Shard == shard }); i >= 0 {
			return protocol.TopicPartition{Topic: t.ID, Partition: protocol.Partition(i)}
		}
	}
	return protocol.TopicPartition{}
}

// topic returns the topic with an ID, which it adds if it is new. The ID 0 is always new.
func (s *Source) topic(id protocol.TopicID) *Topic {
	if i := slices.IndexFunc(s.Topics, func(t *Topic) bool { return t.ID == id }); i >= 0 && id != 0 {
		return s.Topics[i]
	}
	t := &Topic{ID: id}
	if known, ok := s.image.Topic(id); ok {
		t.Name, t.Config, t.Partitions, t.Replication = known.Name, known.Config, len(known.Partitions), known.Replicas
	}
	s.Topics = append(s.Topics, t)
	return t
}
