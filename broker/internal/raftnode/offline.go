package raftnode

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/trunkline/trunkline/broker/internal/journal"
	"github.com/trunkline/trunkline/broker/internal/storefs"
)

const (
	// offlineReadBytes is about how much of a log OfflineLog.Replay holds in memory.
	offlineReadBytes = 4 << 20
	// sessionBytes is the length of Dragonboat's empty table of client sessions, which comes first in a snapshot.
	sessionBytes = 16
)

// OfflineLogs are the Raft logs of a broker, opened without Raft and without changing a byte.
type OfflineLogs struct {
	journal *journal.Journal
	dir     string
	cluster uint64
	// Shards has the log of each shard's newest replica.
	Shards map[uint64]*OfflineLog
}

// OfflineLog is the Raft log of one replica.
type OfflineLog struct {
	logs           *OfflineLogs
	shard, replica uint64
}

// OpenOffline opens the logs below dir, which is a Config.Dir.
func OpenOffline(dir string) (*OfflineLogs, error) {
	clusters, err := os.ReadDir(filepath.Join(dir, hostDir))
	if err != nil {
		return nil, err
	}
	if len(clusters) != 1 {
		return nil, fmt.Errorf("%s holds %d journals, not one", dir, len(clusters))
	}
	l := &OfflineLogs{dir: dir, Shards: map[uint64]*OfflineLog{}}
	if l.cluster, err = strconv.ParseUint(clusters[0].Name(), 10, 64); err != nil {
		return nil, fmt.Errorf("%s holds no journal: %w", dir, err)
	}
	path := filepath.Join(dir, hostDir, clusters[0].Name(), "journal")
	if l.journal, err = journal.Open(path, execShards, journal.Options{FS: storefs.Overlay(storefs.OS)}); err != nil {
		return nil, err
	}
	nodes, err := l.journal.ListNodeInfo()
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	for _, n := range nodes {
		if have := l.Shards[n.ShardID]; have == nil || have.replica < n.ReplicaID {
			l.Shards[n.ShardID] = &OfflineLog{logs: l, shard: n.ShardID, replica: n.ReplicaID}
		}
	}
	return l, nil
}

// Close releases the files.
func (l *OfflineLogs) Close() error { return l.journal.Close() }

// Has reports whether the log holds a readable entry at index.
func (l *OfflineLog) Has(index uint64) bool {
	entries, _, err := l.logs.journal.IterateEntries(nil, 0, l.shard, l.replica, index, index+1, 0)
	return err == nil && len(entries) > 0
}

// Replay passes apply the commands above the index after, until apply returns false, and says of each whether the log knows it to be
// committed. It fails unless the log continues from after to its end.
func (l *OfflineLog) Replay(after uint64, apply func(cmd []byte, committed bool) bool) error {
	j := l.logs.journal
	snapshot, err := j.GetSnapshot(l.shard, l.replica)
	if err != nil {
		return err
	}
	st, err := j.ReadRaftState(l.shard, l.replica, snapshot.Index)
	if err != nil {
		return err
	}
	last := snapshot.Index + st.EntryCount
	if after > last {
		return fmt.Errorf("the Raft log ends at entry %d, but entry %d was applied", last, after)
	}
	for after < last {
		entries, _, err := j.IterateEntries(nil, 0, l.shard, l.replica, after+1, math.MaxUint64, offlineReadBytes)
		if err != nil {
			return err
		}
		if len(entries) == 0 {
			return fmt.Errorf("the Raft log no longer has entry %d", after+1)
		}
		for _, e := range entries {
			after = e.Index
			isCommand := e.Type == pb.EncodedEntry && len(e.Cmd) > commandAt && e.Cmd[0] == plainCommand
			if isCommand && !apply(e.Cmd[commandAt:], e.Index <= st.State.Commit) {
				return nil
			}
		}
	}
	return nil
}

// Snapshot returns what the state machine wrote into its newest snapshot, and the index of that. The index is 0 if there is none.
func (l *OfflineLog) Snapshot() (content []byte, index uint64, err error) {
	snapshot, err := l.logs.journal.GetSnapshot(l.shard, l.replica)
	if err != nil || snapshot.Index == 0 {
		return nil, 0, err
	}
	name := fmt.Sprintf("snapshot-%016X", snapshot.Index)
	path := filepath.Join(snapshotDir(l.logs.dir, l.logs.cluster, l.shard, l.replica), name, name+".gbsnap")
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, 0, err
	}
	if err := verifySnapshot(bytes.NewReader(raw), int64(len(raw))); err != nil {
		return nil, 0, fmt.Errorf("%s: %w", path, err)
	}
	for block := range slices.Chunk(raw[snapshotHeaderBytes:len(raw)-snapshotTailBytes], snapshotBlockBytes+crc32.Size) {
		content = append(content, block[:len(block)-crc32.Size]...)
	}
	return content[min(sessionBytes, len(content)):], snapshot.Index, nil
}
