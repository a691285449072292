package raftnode

import (
	pb "github.com/lni/dragonboat/v4/raftpb"
)

// LastCommand returns the index of the newest command, committed or not, of a partition that has applied the entries
// up to an index. It also returns the last index that is known to be committed.
func (l *ReplicaLog) LastCommand(applied uint64) (last, committed uint64, err error) {
	ss, _, err := l.bounds()
	if err != nil {
		return 0, 0, err
	}
	last, committed = max(applied, ss.OnDiskIndex), max(applied, ss.Index)
	err = l.entries(committed, func(e *pb.Entry, known bool) bool {
		if e.Type == pb.EncodedEntry && len(e.Cmd) > commandAt {
			last = e.Index
		}
		if known {
			committed = e.Index
		}
		return true
	})
	return last, committed, err
}
