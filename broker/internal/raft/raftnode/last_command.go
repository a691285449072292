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

// SkipBack returns the index before the entries up to last that are either Raft's own, or commands that skip accepts.
// It looks only at the last few entries, and stops at one that it cannot read.
func (l *ReplicaLog) SkipBack(last uint64, skip func(cmd []byte) bool) uint64 {
	const maxSkipped = 64
	for range maxSkipped {
		var skipped bool
		err := l.entries(max(last, 1)-1, func(e *pb.Entry, _ bool) bool {
			skipped = e.Index == last && (!isCommand(e) || skip(e.Cmd[commandAt:]))
			return false
		})
		if err != nil || !skipped {
			break
		}
		last--
	}
	return last
}
