package raftnode

import (
	"fmt"
	"os"
	"path/filepath"
)

// shrunkBytes bounds the file of a snapshot that Dragonboat has emptied, which it does once the state machine holds it durably: a header of 1024
// bytes, no sessions, and checksums. Dragonboat itself takes one for full that has 8 bytes more.
const shrunkBytes = 1024 + 16 + 20 + 7

// Floor returns the entry that the state machine of a partition's replica must have applied by itself: Raft cannot give it again. Dragonboat
// panics at one that has less, after it was opened.
func (n *Node) Floor(shard, replica uint64) (uint64, error) {
	ss, err := n.logs.GetSnapshot(shard, replica)
	if err != nil || ss.Index == 0 || ss.Dummy {
		return ss.OnDiskIndex, err
	}
	info, err := os.Stat(n.snapshotFile(shard, replica, ss.Index))
	if err != nil || info.Size() > shrunkBytes {
		return 0, err
	}
	return ss.OnDiskIndex, nil
}

func (n *Node) snapshotFile(shard, replica, index uint64) string {
	name := fmt.Sprintf("snapshot-%016X", index)
	return filepath.Join(snapshotDir(n.cfg.Dir, n.cfg.ClusterID, shard, replica), name, name+".gbsnap")
}
