package raftnode

import (
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/trunkline/trunkline/broker/internal/raft/journal"
	"github.com/trunkline/trunkline/broker/internal/storage/storefs"
)

// Dragonboat puts one byte before each command that is proposed, which is 0 if the command follows as it is (rsm.GetEncoded).
const (
	plainCommand = 0
	commandAt    = 1
)

func isCommand(e *pb.Entry) bool {
	return e.Type == pb.EncodedEntry && len(e.Cmd) > commandAt && e.Cmd[0] == plainCommand
}

// bulky turns Config.Bulky into the journal's question.
func bulky(command func([]byte) bool) func(uint64, *pb.Entry) bool {
	if command == nil {
		return nil
	}
	return func(shard uint64, e *pb.Entry) bool {
		return shard >= FirstPartitionShard && e.Type == pb.EncodedEntry && e.Cmd[0] == plainCommand && command(e.Cmd[commandAt:])
	}
}

// Locate returns where the command of a replica's entry lies, as its state machine gets it, if that is in a bulk file of the journal.
func (n *Node) Locate(shard, replica, index uint64) (storefs.Extent, bool) {
	j, ok := n.logs.ILogDB.(*journal.Journal)
	if !ok {
		return storefs.Extent{}, false
	}
	disk, ok := j.Locate(shard, replica, index)
	disk.Offset, disk.Length = disk.Offset+commandAt, disk.Length-commandAt
	return disk, ok
}
