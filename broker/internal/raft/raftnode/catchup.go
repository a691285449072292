package raftnode

import (
	"sync"
	"sync/atomic"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// partBytes is how much of its log a leader sends to a follower in one message. It reads that in a step worker, for which all replicas of the
// broker wait.
const partBytes = 2 << 20

// catchUp has leaders send what followers lack part by part without a pause. After a part Dragonboat itself goes on only with the next proposal,
// or the answer to a heartbeat, of which there is one a second. So once a follower has acknowledged half of the newest part, its leader is
// given such an answer again: Raft allows any message to come twice.
//
//	leader ──part──▶ follower ──acknowledges half of it──▶ leader, and the same answer to a heartbeat ──▶ the next part
//
// Whatever is lost costs a pause until the next heartbeat. Memory: one entry for each follower that lags. Safe for concurrent use.
type catchUp struct {
	active atomic.Int32 // len(half); spares the lock while nobody lags

	mu   sync.Mutex
	half map[watched]uint64 // index at which the next part is due, by follower; guarded by mu
}

func newCatchUp() *catchUp { return &catchUp{half: map[watched]uint64{}} }

// sent notes the parts among the messages of a batch.
func (p *catchUp) sent(batch *pb.MessageBatch) {
	for i := range batch.Requests {
		m := &batch.Requests[i]
		if m.Type != pb.Replicate || len(m.Entries) == 0 || !isPart(m.Entries) {
			continue
		}
		p.mu.Lock()
		p.half[watched{m.ShardID, m.To}] = m.LogIndex + uint64(len(m.Entries)+1)/2
		p.active.Store(int32(len(p.half)))
		p.mu.Unlock()
	}
}

// isPart reports whether entries are so many bytes that more may follow.
func isPart(entries []pb.Entry) bool {
	size := 0
	for i := range entries {
		if size += len(entries[i].Cmd); size >= partBytes/2 {
			return true
		}
	}
	return false
}

// due returns answers to heartbeats of the followers that have acknowledged half of a part in a batch.
func (p *catchUp) due(batch *pb.MessageBatch) (answers []pb.Message) {
	if p.active.Load() == 0 {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range batch.Requests {
		m := &batch.Requests[i]
		of := watched{m.ShardID, m.From}
		if half, lags := p.half[of]; m.Type == pb.ReplicateResp && !m.Reject && lags && m.LogIndex >= half {
			delete(p.half, of)
			answers = append(answers, pb.Message{Type: pb.HeartbeatResp, ShardID: m.ShardID, From: m.From, To: m.To, Term: m.Term})
		}
	}
	p.active.Store(int32(len(p.half)))
	return answers
}
