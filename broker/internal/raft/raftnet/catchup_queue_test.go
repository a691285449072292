package raftnet

import (
	"net"
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// entriesOf returns the entries from..to of a log whose entries have size bytes.
func entriesOf(from, to uint64, size int) (out []pb.Entry) {
	for i := from; i <= to; i++ {
		out = append(out, pb.Entry{Index: i, Term: 1 + i/7, Cmd: make([]byte, size)})
	}
	return out
}

// late is a Replicate message of shard with the entries from..to.
func late(shard, from, to uint64, size int) pb.Message {
	return pb.Message{
		Type: pb.Replicate, ShardID: shard, From: 1, To: 2, Term: 100, LogIndex: from - 1, LogTerm: 1 + (from-1)/7,
		Entries: entriesOf(from, to, size),
	}
}

func frameOf(m pb.Message) []byte {
	b := getBuffer(m.Size())
	n, err := m.MarshalTo(b)
	if err != nil {
		panic(err)
	}
	return b[:n]
}

func pieceOf(t require.TestingT, frame []byte) (m pb.Message) {
	require.NoError(t, m.Unmarshal(frame))
	return m
}

// TestABacklogIsSentOnce: Raft sends a large message again with every heartbeat, and from what was answered on once it was.
func TestABacklogIsSentOnce(t *testing.T) {
	const size, last = 64 << 10, 160 // 10 MiB
	b := newBacklog(32 << 20)
	match := uint64(0)
	for match < last {
		require.True(t, b.add(late(7, match+1, last, size), frameOf))
		require.True(t, b.add(pb.Message{Type: pb.Replicate, ShardID: 7, To: 2, Term: 100, LogIndex: last}, frameOf), "a commit notice")
		m := pieceOf(t, b.next())
		require.Equal(t, match, m.LogIndex)
		require.Less(t, m.Size(), 2*pieceBytes)
		match += uint64(len(m.Entries))
	}
	require.Nil(t, b.next())
	require.Zero(t, b.size())
	small := late(7, last+1, last+1, 10)
	require.False(t, b.concerns(&small), "the shard has caught up")
}

// TestSmallCatchUpMessagesAreSentOnce covers a follower that lacks a little of many shards, behind a full backlog.
func TestSmallCatchUpMessagesAreSentOnce(t *testing.T) {
	const shards = 10
	b := newBacklog(1 << 20)
	require.True(t, b.add(late(100, 1, 2, 1<<20), frameOf))
	for range 50 { // heartbeats
		for shard := range uint64(shards) {
			m := late(shard, 1, 10, 100)
			m.Commit = 10
			require.True(t, b.concerns(&m))
			require.True(t, b.add(m, frameOf))
		}
	}
	require.Len(t, b.appendTurn(nil), 1)
	require.Len(t, b.appendTurn(nil), shards+1)
	require.Empty(t, b.appendTurn(nil))
	require.Zero(t, b.size())
}

// The leader has missed the answers up to entry 20, so the follower ignores the first message and names its commit index.
func TestAnIgnoredPieceIsSentAgain(t *testing.T) {
	b := newBacklog(1 << 20)
	require.True(t, b.add(late(7, 1, 40, 100), frameOf))
	require.Len(t, b.appendTurn(nil), 1)
	require.True(t, b.add(late(7, 21, 40, 100), frameOf))
	require.Equal(t, entriesOf(21, 40, 100), pieceOf(t, b.next()).Entries)
	require.Nil(t, b.next())
	require.Zero(t, b.size())
}

func TestSmallProposalsShareAPiece(t *testing.T) {
	b := newBacklog(1 << 20)
	notice := func(commit uint64) {
		m := late(7, 51, 50, 0)
		m.Commit = commit
		require.True(t, b.add(m, frameOf))
	}
	for i := uint64(1); i <= 50; i++ {
		require.True(t, b.add(late(7, i, i, 100), frameOf))
	}
	notice(49)
	m := pieceOf(t, b.next())
	require.Equal(t, entriesOf(1, 50, 100), m.Entries)
	require.EqualValues(t, 49, m.Commit)
	notice(50)
	require.EqualValues(t, 50, pieceOf(t, b.next()).Commit)
	notice(50)
	require.Nil(t, b.next())
	require.Zero(t, b.size())
}

func TestLaggingMetadataWaitsForNoTurn(t *testing.T) {
	b, m := newBacklog(1<<20), late(1, 1, 10, 100)
	b.firstShard, m.Commit = 2, 10
	require.False(t, b.concerns(&m))
}

func TestNewEntriesDoNotOvertakeTheCurrentTurn(t *testing.T) {
	b, next := newBacklog(1<<20), late(7, 11, 11, 100)
	next.Commit = 10
	require.True(t, b.add(late(7, 1, 10, 100), frameOf))
	require.Len(t, b.appendTurn(nil), 1)
	require.True(t, b.concerns(&next), "the turn has not been written yet")
	require.Empty(t, b.appendTurn(nil))
	require.False(t, b.concerns(&next))
}

// TestABacklogIsEncodedPieceByPiece: all of a large message at once took a third of a second on a busy machine, in which nobody could send.
func TestABacklogIsEncodedPieceByPiece(t *testing.T) {
	b, encoded := newBacklog(32<<20), 0
	count := func(m pb.Message) []byte {
		encoded += len(m.Entries)
		return frameOf(m)
	}
	require.True(t, b.add(late(7, 1, 64, 1<<20), count))
	require.Zero(t, encoded)
	for i := range 64 {
		require.NotNil(t, b.next())
		require.Equal(t, i+1, encoded)
	}
	require.Nil(t, b.next())
}

// TestShardsThatLagTakeTurns: one with much to get keeps none waiting.
func TestShardsThatLagTakeTurns(t *testing.T) {
	b := newBacklog(32 << 20)
	require.True(t, b.add(late(7, 1, 16, 1<<20), frameOf))
	require.True(t, b.add(late(8, 1, 2, 1<<20), frameOf))
	var order []uint64
	for range 6 {
		order = append(order, pieceOf(t, b.next()).ShardID)
	}
	require.Equal(t, []uint64{7, 8, 7, 8, 7, 7}, order)
}

// TestABacklogHasABound: one message always fits, others only as long as there is room.
func TestABacklogHasABound(t *testing.T) {
	b := newBacklog(1 << 20)
	require.True(t, b.add(late(7, 1, 4, 1<<20), frameOf))
	require.False(t, b.add(late(8, 1, 4, 1<<20), frameOf))
	require.Equal(t, 4, b.purge())
	require.Zero(t, b.size())
	require.True(t, b.add(late(8, 1, 4, 1<<20), frameOf))
}

// TestAFollowerCatchesUpWhateverRaftSends: a leader sends from anywhere, a follower loses what it got, connections break. Each
// piece is what Raft could have sent, and in the end the follower has it all.
func TestAFollowerCatchesUpWhateverRaftSends(t *testing.T) {
	const size = pieceBytes / 5
	rapid.Check(t, func(t *rapid.T) {
		b := newBacklog(20 * size)
		last, has := uint64(20), uint64(0)
		deliver := func() bool {
			f := b.next()
			if f == nil {
				return false
			}
			m := pieceOf(t, f)
			require.Equal(t, 1+m.LogIndex/7, m.LogTerm)
			for i, e := range m.Entries {
				require.Equal(t, []uint64{m.LogIndex + 1 + uint64(i), 1 + e.Index/7}, []uint64{e.Index, e.Term})
			}
			if m.LogIndex <= has {
				has = max(has, m.LogIndex+uint64(len(m.Entries)))
			}
			return true
		}
		t.Repeat(map[string]func(*rapid.T){
			"send": func(t *rapid.T) {
				from := rapid.Uint64Range(1, last).Draw(t, "from")
				b.add(late(7, from, rapid.Uint64Range(from, last).Draw(t, "to"), size), frameOf)
			},
			"grow":    func(*rapid.T) { last += 3 },
			"deliver": func(*rapid.T) { deliver() },
			"lose":    func(*rapid.T) { b.next() },
			"break":   func(*rapid.T) { b.purge() },
		})
		for range 20 {
			for deliver() {
			}
			if has < last {
				b.add(late(7, has+1, last, size), frameOf)
			}
		}
		require.Equal(t, last, has)
	})
}

// slowListener accepts connections that are read at 8 MiB/s.
type slowListener struct{ net.Listener }

func (l slowListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	_ = c.(*net.TCPConn).SetReadBuffer(64 << 10)
	return slowConn{c}, nil
}

type slowConn struct{ net.Conn }

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 64<<10)])
	time.Sleep(time.Duration(n) * time.Second / (8 << 20))
	return n, err
}

// TestAShardThatLagsKeepsNoOtherWaiting: over a slow link, what one replica missed does not go before what is new to another.
func TestAShardThatLagsKeepsNoOtherWaiting(t *testing.T) {
	c := newCluster(t, 2)
	one := c.start(c.config(1, 1))
	cfg := c.config(2, 1)
	cfg.Listener = slowListener{cfg.Listener}
	two := c.start(cfg)
	c.waitLinks(one)
	conn := one.conn(t, Target(2))
	const last = 16 // MiB
	require.NoError(t, conn.SendMessageBatch(batchOf(late(7, 1, last, 1<<20))))
	recv(t, two.messages)
	require.NoError(t, conn.SendMessageBatch(batchOf(late(8, 1, 1, 100))))
	before, after := 0, 0
	for seen := false; before+after < last-1; {
		switch b := recv(t, two.messages); {
		case b.Requests[0].ShardID == 8:
			seen = true
		case seen:
			after++
		default:
			before++
		}
	}
	require.Greater(t, after, before, "it came behind the backlog")
}

// TestLargeEntriesOvertakeNothing: what is new may go as a backlog, for its size alone. A follower that got it before the smaller
// entries of the same batch would refuse it, and all would be sent again.
func TestLargeEntriesOvertakeNothing(t *testing.T) {
	c := newCluster(t, 2)
	bs := c.startAll()
	conn := bs[0].conn(t, Target(2))
	for i := uint64(1); i < 20; i += 2 {
		others := late(8, i, i, bulkMessage-1) // takes a while to encode
		require.NoError(t, conn.SendMessageBatch(batchOf(late(7, i, i, 100), others, others, late(7, i+1, i+1, largeMessage))))
		var order []uint64
		for len(order) < 2 {
			for _, m := range recv(t, bs[1].messages).Requests {
				if m.ShardID == 7 {
					order = append(order, m.Entries[0].Index)
				}
			}
		}
		require.Equal(t, []uint64{i, i + 1}, order)
	}
}
