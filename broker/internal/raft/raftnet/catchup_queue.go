package raftnet

import (
	"slices"
	"sync"
	"sync/atomic"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

const (
	// largeMessage is the size from which any Replicate message goes through the backlog.
	largeMessage = 1 << 20
	// bulkMessage is that size for a partition. The backlog encodes one piece at a time, just before it is sent, so the
	// frames stay in the processors' caches at both ends.
	bulkMessage = 128 << 10
	// pieceBytes is about what one message of a backlog has: the longest that others wait for it.
	pieceBytes = 256 << 10
	// maxStarts bounds the pieces whose start a range remembers. A message that begins at an older one is sent again.
	maxStarts = 1024
)

// backlog holds the Replicate messages of one link that are large or are for a lagging follower. It cuts them into
// pieces, each of which is a valid message. Dragonboat repeats such a message with every heartbeat until the first
// answer arrives. On a slow link, the copies would overflow the queue, and each drop would cause more copies. Here
//
//   - the shards take turns, piece by piece, and other messages go before them;
//   - what is under way already is not sent again, and what would come after a gap not at all. Raft allows any message to be
//     lost: the leader finds out by the next heartbeat, and goes on from what the follower has.
type backlog struct {
	max int // bytes of each budget; one message always fits if there is no other
	// Shards below firstShard hold the metadata. Their small messages never wait for a turn.
	firstShard uint64
	active     atomic.Int32 // stretches; spares the lock while nobody lags

	mu    sync.Mutex
	of    map[flow]*logRange
	turns []*logRange // the first is next

	// Ranges that begin with a small message have a budget of their own, so that a shard which lacks little
	// gets its turns beside those that lack much.
	smallBytes, largeBytes int
}

// logRange is the part of one shard's log that is under way to one replica.
type logRange struct {
	flow   flow
	term   uint64 // of the leader
	from   uint64 // the index before the first entry
	last   uint64
	commit uint64   // the highest commit index of its pieces
	pieces []piece  // that wait
	starts []uint64 // the LogIndex of its newest pieces, sent or not
	budget *int     // backlog.smallBytes or backlog.largeBytes
}

// piece is a part of a message. It is encoded when its turn has come: all of a large one at once would take as long as others wait for in vain.
type piece struct {
	m     pb.Message
	size  int
	frame func(pb.Message) []byte
}

func newBacklog(max int) *backlog { return &backlog{max: max, of: make(map[flow]*logRange)} }

// concerns reports whether m is for add: its follower lags, it is large, or its shard has a backlog.
func (b *backlog) concerns(m *pb.Message) bool {
	if m.Type != pb.Replicate {
		return false
	}
	// A follower that keeps up is sent its entries before they are committed.
	if lags := len(m.Entries) > 0 && m.LogIndex < m.Commit; (lags || hasBytes(m, bulkMessage)) && m.ShardID >= b.firstShard || isLarge(m) {
		return true
	}
	if b.active.Load() == 0 {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.of[flow{m.ShardID, m.To}] != nil
}

func isLarge(m *pb.Message) bool { return hasBytes(m, largeMessage) }

func hasBytes(m *pb.Message, least int) bool {
	size := 0
	for i := range m.Entries {
		if size += len(m.Entries[i].Cmd); size >= least {
			return true
		}
	}
	return false
}

// add takes over what is new in m, to be encoded by frame, or reports that there is no room for it.
func (b *backlog) add(m pb.Message, frame func(pb.Message) []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	key := flow{m.ShardID, m.To}
	s := b.of[key]
	if s != nil && s.supersededBy(&m) {
		b.drop(s)
		s = nil
	}
	if s != nil {
		known := s.last - min(s.last, m.LogIndex)
		if m.LogIndex > s.last || known >= uint64(len(m.Entries)) {
			if m.LogIndex == s.last && m.Commit > s.commit { // a commit notice
				m.Entries = nil
				s.push(piece{m: m, frame: frame})
			}
			return true
		}
		m = after(m, int(known))
	}
	budget := &b.smallBytes
	if s != nil {
		budget = s.budget
	} else if isLarge(&m) {
		budget = &b.largeBytes
	}
	if *budget >= b.max {
		return false
	}
	if s == nil {
		s = &logRange{flow: key, term: m.Term, from: m.LogIndex, budget: budget}
		b.of[key] = s
		b.active.Add(1)
		b.turns = append(b.turns, s)
	}
	s.last = m.LogIndex + uint64(len(m.Entries))
	m.Entries = slices.Clone(m.Entries) // the commands never change, but Raft may use the slice again
	for len(m.Entries) > 0 {
		n, size := cut(m.Entries)
		p := piece{m: m, size: size, frame: frame}
		p.m.Entries = m.Entries[:n:n]
		s.push(p)
		m = after(m, n)
	}
	return true
}

// supersededBy reports whether the range is useless to the follower: m is from another leader, the follower has less
// than was thought, or it has more. A follower ignores a whole piece that begins below its commit index, and the leader
// then continues from that index, inside the piece.
func (s *logRange) supersededBy(m *pb.Message) bool {
	insidePiece := m.LogIndex > s.from && m.LogIndex < s.last && !slices.Contains(s.starts, m.LogIndex)
	return m.Term != s.term || m.LogIndex < s.from || insidePiece
}

// push appends the piece that follows the range's last one, and merges the two if they are small. A range sends one
// piece in each rotation, so it could not otherwise keep up with many small proposals.
func (s *logRange) push(p piece) {
	*s.budget += p.size
	s.commit = max(s.commit, p.m.Commit)
	if n := len(s.pieces); n > 0 && (len(p.m.Entries) == 0 || s.pieces[n-1].size+p.size <= pieceBytes) {
		last := &s.pieces[n-1]
		last.m.Entries = append(last.m.Entries, p.m.Entries...)
		last.m.Commit, last.size = s.commit, last.size+p.size
		return
	}
	s.pieces = append(s.pieces, p)
	s.starts = append(s.starts[max(0, len(s.starts)+1-maxStarts):], p.m.LogIndex)
}

// after returns m without its first n entries.
func after(m pb.Message, n int) pb.Message {
	if n > 0 {
		m.LogIndex, m.LogTerm = m.Entries[n-1].Index, m.Entries[n-1].Term
		m.Entries = m.Entries[n:]
	}
	return m
}

// cut returns how many entries, at least one, make a piece, and the size of their commands.
func cut(entries []pb.Entry) (n, size int) {
	for ; n < len(entries); n++ {
		more := len(entries[n].Cmd)
		if n > 0 && size+more > pieceBytes {
			break
		}
		size += more
	}
	return n, size
}

// next returns the frame whose turn it is, nil if there is none. A logRange ends when it is asked for more than it has: then its
// last piece was written.
func (b *backlog) next() []byte {
	for {
		p, ok := b.take()
		if !ok {
			return nil
		}
		if f := p.frame(p.m); f != nil {
			return f
		}
	}
}

// appendTurn appends the next frames, until they have half of pieceBytes. With only one small piece in each turn, a
// follower could fall further behind.
func (b *backlog) appendTurn(frames [][]byte) [][]byte {
	for size := 0; size == 0 || size < pieceBytes/2 && b.hasNext(); {
		f := b.next()
		if f == nil {
			break
		}
		frames, size = append(frames, f), size+len(f)
	}
	return frames
}

// hasNext reports whether next would end no logRange. If one ended before its last piece is written, a later message
// could overtake that piece through the link's queue.
func (b *backlog) hasNext() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.turns) > 0 && len(b.turns[0].pieces) > 0
}

// take takes out the piece whose turn it is.
func (b *backlog) take() (p piece, ok bool) {
	if b.active.Load() == 0 {
		return piece{}, false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.turns) > 0 {
		s := b.turns[0]
		b.turns = b.turns[1:]
		if len(s.pieces) == 0 {
			b.end(s)
			continue
		}
		p = s.pieces[0]
		s.pieces[0] = piece{}
		s.pieces = s.pieces[1:]
		*s.budget -= p.size
		b.turns = append(b.turns, s)
		return p, true
	}
	return piece{}, false
}

// end forgets a logRange that is not in turns. b.mu is held.
func (b *backlog) end(s *logRange) {
	delete(b.of, s.flow)
	b.active.Add(-1)
}

// drop forgets a logRange and what of it waits. b.mu is held.
func (b *backlog) drop(s *logRange) {
	b.turns = slices.DeleteFunc(b.turns, func(t *logRange) bool { return t == s })
	for i := range s.pieces {
		*s.budget -= s.pieces[i].size
	}
	b.end(s)
}

// purge drops everything: what was under way on a connection that broke is lost, and the rest is worth nothing without it.
func (b *backlog) purge() (pieces int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.of {
		pieces += len(s.pieces)
		b.drop(s)
	}
	return pieces
}

func (b *backlog) size() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.smallBytes + b.largeBytes
}
