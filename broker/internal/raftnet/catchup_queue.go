package raftnet

import (
	"slices"
	"sync"
	"sync/atomic"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

const (
	// largeMessage is what makes a Replicate message one of a backlog. Under load most are far below it.
	largeMessage = 1 << 20
	// pieceBytes is about what one message of a backlog has: the longest that others wait for it.
	pieceBytes = 256 << 10
)

// backlog is what followers that lag still have to get over one link: large Replicate messages, cut into pieces of which each
// is a message as good as the whole. Dragonboat sends one again with every heartbeat until its first answer comes, which over a
// slow link never left room for anything else. Here
//
//   - the shards take turns, piece by piece, and messages that are not large go before them;
//   - what is under way already is not sent again, and what would come after a gap not at all. Raft allows any message to be
//     lost: the leader finds out by the next heartbeat, and goes on from what the follower has.
type backlog struct {
	max    int          // bytes; one message always fits if there is no other
	active atomic.Int32 // stretches; spares the lock while nobody lags

	mu    sync.Mutex
	of    map[flow]*logRange
	turns []*logRange // the first is next
	bytes int
}

// logRange is the part of one shard's log that is under way to one replica.
type logRange struct {
	flow   flow
	term   uint64 // of the leader
	from   uint64 // the index before the first entry
	last   uint64
	pieces []piece // that wait
}

// piece is a part of a message. It is encoded when its turn has come: all of a large one at once would take as long as others wait for in vain.
type piece struct {
	m     pb.Message
	size  int
	frame func(pb.Message) []byte
}

func newBacklog(max int) *backlog { return &backlog{max: max, of: make(map[flow]*logRange)} }

// concerns reports whether m is for add: it is large, or its shard has a backlog.
func (b *backlog) concerns(m *pb.Message) bool {
	if m.Type != pb.Replicate {
		return false
	}
	size := 0
	for i := range m.Entries {
		if size += len(m.Entries[i].Cmd); size >= largeMessage {
			return true
		}
	}
	if b.active.Load() == 0 {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.of[flow{m.ShardID, m.To}] != nil
}

// add takes over what is new in m, to be encoded by frame, or reports that there is no room for it.
func (b *backlog) add(m pb.Message, frame func(pb.Message) []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	key := flow{m.ShardID, m.To}
	s := b.of[key]
	if s != nil && (m.Term != s.term || m.LogIndex < s.from) { // another leader, or the follower has less than was thought
		b.drop(s)
		s = nil
	}
	if s != nil {
		known := s.last - min(s.last, m.LogIndex)
		if m.LogIndex > s.last || known >= uint64(len(m.Entries)) {
			return true
		}
		m = after(m, int(known))
	}
	if b.bytes >= b.max {
		return false
	}
	if s == nil {
		s = &logRange{flow: key, term: m.Term, from: m.LogIndex}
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
		s.pieces = append(s.pieces, p)
		b.bytes += size
		m = after(m, n)
	}
	return true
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
		b.bytes -= p.size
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
		b.bytes -= s.pieces[i].size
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
	return b.bytes
}
