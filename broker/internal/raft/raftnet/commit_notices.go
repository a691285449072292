package raftnet

import (
	"maps"
	"slices"
	"sync"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

// holdWait is how long a commit notice may wait. It is far below Raft's tick. In shards from Config.HoldFrom on, only
// readers that accept stale answers use a follower, and a new leader commits again what it has.
const holdWait = 10 * time.Millisecond

// noticeBuffer keeps back commit notices: Replicate messages without entries, which a leader sends to each follower
// whenever its commit index grew. The next Replicate of the same shard to the same replica says the same and more, so
// under load nearly every notice is superseded, and with it go its answer and two wake-ups at either end. With one
// record in flight that is half of all Raft messages.
//
// Small entries carry the commit index only once in each holdWait. Their follower then applies several at a time, and
// saves a wake-up, a step and a write for each of the others.
//
// Raft allows any message to be late or lost. A notice is not lost: it is sent after at most 2 x holdWait.
// The bound is one message per shard and follower.
type noticeBuffer struct {
	from uint64                // first shard whose notices are held, 0: none
	send func(pb.MessageBatch) // of notices; called from the timer's goroutine, and by close

	mu     sync.Mutex
	newer  map[flow]pb.Message // since the timer was armed
	older  map[flow]pb.Message // before that
	told   map[flow]bool       // entries have carried the commit index since the timer was armed
	batch  pb.MessageBatch     // of the newest notice, without messages
	timer  *time.Timer
	armed  bool
	closed bool
}

// flow is what a later Replicate must have in common with an earlier one to supersede it.
type flow struct{ shard, to uint64 }

func newNoticeBuffer(from uint64, send func(pb.MessageBatch)) *noticeBuffer {
	return &noticeBuffer{from: from, send: send, newer: map[flow]pb.Message{}, older: map[flow]pb.Message{}, told: map[flow]bool{}}
}

// hold takes over a commit notice, and reports false for a message that has to be sent: it supersedes what is held,
// unless hold has removed its commit index.
func (h *noticeBuffer) hold(m *pb.Message, batch *pb.MessageBatch) bool {
	if m.Type != pb.Replicate || h.from == 0 || m.ShardID < h.from {
		return false
	}
	key := flow{m.ShardID, m.To}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.closed && mayOmitCommit(m) {
		if h.told[key] {
			m.Commit = 0
			return false
		}
		h.told[key] = true
		h.arm()
	}
	delete(h.older, key)
	if len(m.Entries) > 0 || h.closed {
		delete(h.newer, key)
		return false
	}
	h.newer[key] = *m
	h.batch = *batch
	h.batch.Requests = nil
	h.arm()
	return true
}

// smallEntriesBytes bounds the entries whose cost to a follower is mostly that of waking up for them.
const smallEntriesBytes = 2 << 10

// mayOmitCommit reports whether a message has small entries that are not committed yet, so that a notice will follow.
// A membership change must bring the commit index: Raft is safe only if a replica that has one knows that the previous
// one is committed.
func mayOmitCommit(m *pb.Message) bool {
	bytes := 0
	for i := range m.Entries {
		if m.Entries[i].Type == pb.ConfigChangeEntry {
			return false
		}
		bytes += len(m.Entries[i].Cmd)
	}
	return bytes > 0 && bytes <= smallEntriesBytes && m.Commit <= m.LogIndex
}

// arm lets the timer run. h.mu is held.
func (h *noticeBuffer) arm() {
	switch {
	case h.armed:
		return
	case h.timer == nil:
		h.timer = time.AfterFunc(holdWait, h.expire)
	default:
		h.timer.Reset(holdWait)
	}
	h.armed = true
}

// expire sends the notices that have waited for a whole turn of the timer, and lets the others wait for another.
func (h *noticeBuffer) expire() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.armed = false
	if h.closed {
		return
	}
	clear(h.told)
	h.flush(h.older)
	h.older, h.newer = h.newer, h.older
	if len(h.older) > 0 {
		h.arm()
	}
}

// flush sends and forgets the given notices. h.mu is held.
func (h *noticeBuffer) flush(held map[flow]pb.Message) {
	if len(held) == 0 {
		return
	}
	batch := h.batch
	batch.Requests = slices.Collect(maps.Values(held))
	clear(held)
	h.send(batch) // only queues
}

// close sends what is held. A removed replica opens a connection for one notice, without which the remaining replica
// cannot be elected.
func (h *noticeBuffer) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = true
	h.flush(h.older)
	h.flush(h.newer)
	if h.timer != nil {
		h.timer.Stop()
	}
}
