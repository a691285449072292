package native

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/internal/transport"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

// A stream that is held back is not read, so the transport buffers what its client goes on sending. Flow control bounds
// that for one connection, but a window that was granted cannot be taken back, and QUIC does not tell how full it is. The
// server therefore estimates the buffers, and closes the largest holders only when the process is short of memory.

const memoryCheckInterval = 200 * time.Millisecond

// ReceiveBuffers bounds the unread data of all connections.
type ReceiveBuffers struct {
	Limit     int
	MemoryLow func() bool // nil: memory is never low
}

// holdBack records that a stream stops reading at a frame of n bytes, or continues if n is negative.
func (c *conn) holdBack(n int) {
	window := cmp.Or(c.window, c.srv.cfg.Windows.Stream, transport.DefaultStreamWindow)
	c.unread.Add(int64(min(max(n*protocol.MaxInFlightBatches, -window), window)))
}

// unreadData is the estimate for one account.
type unreadData struct {
	account string
	bytes   int
	conns   []unreadConn // the largest last
}

type unreadConn struct {
	*conn
	bytes int
}

func byUnreadBytes(a, b *unreadData) int { return cmp.Compare(a.bytes, b.bytes) }

func (s *Server) estimateUnread() (accounts []*unreadData, total int) {
	byName := map[string]*unreadData{}
	for _, c := range s.all() {
		n := min(int(c.unread.Load()), cmp.Or(s.cfg.Windows.Connection, transport.DefaultConnWindowNow))
		if n == 0 || c.ctx.Err() != nil || c.principal.IsBroker() { // A connection with streams has its principal.
			continue
		}
		name := c.principal.Holder().Account
		a := cmp.Or(byName[name], &unreadData{account: name})
		byName[name], a.bytes, a.conns, total = a, a.bytes+n, append(a.conns, unreadConn{c, n}), total+n
	}
	for _, a := range byName {
		slices.SortFunc(a.conns, func(c, d unreadConn) int { return cmp.Compare(c.bytes, d.bytes) })
	}
	return slices.Collect(maps.Values(byName)), total
}

// ReceiveBufferUsage returns the estimated size of the unread data.
func (s *Server) ReceiveBufferUsage() budget.Usage {
	accounts, total := s.estimateUnread()
	u := budget.Usage{Name: "receive_buffers", Unit: "bytes", Limit: s.cfg.Limits.ReceiveBuffers.Limit, Used: total, Denied: s.evicted.Load()}
	if total > 0 {
		largest := slices.MaxFunc(accounts, byUnreadBytes)
		u.Largest, u.LargestUsed = largest.account, largest.bytes
	}
	return u
}

// limitReceiveBuffers closes the largest connections of the largest accounts whenever memory is low.
func (s *Server) limitReceiveBuffers(ctx context.Context) {
	for cfg := s.cfg.Limits.ReceiveBuffers; cfg.MemoryLow != nil && wait.For(ctx, memoryCheckInterval); {
		if !cfg.MemoryLow() {
			continue
		}
		for accounts, total := s.estimateUnread(); total > cfg.Limit; {
			a := slices.MaxFunc(accounts, byUnreadBytes)
			c := a.conns[len(a.conns)-1]
			a.conns, a.bytes, total = a.conns[:len(a.conns)-1], a.bytes-c.bytes, total-c.bytes
			s.evicted.Add(1)
			c.stop(protocol.Errorf(protocol.CodeClosing, "the broker is short of memory, and this account has sent the most that waits"))
		}
	}
}
