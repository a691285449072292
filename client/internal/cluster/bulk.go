package cluster

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/client/internal/conn"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// backlogAge is the age from which a record counts as backlog.
	backlogAge = 2 * time.Second
	// A client that consumes bulkOpenBytes of one broker's backlog within a second dials TCP. It keeps the connection until
	// it has consumed less than bulkKeepBytes in every second of bulkIdle. The gap between the two prevents flapping.
	bulkOpenBytes = 4 << 20
	bulkKeepBytes = 1 << 20
	bulkIdle      = 30 * time.Second
	// bulkRetry is the pause after TCP has failed. A new QUIC connection ends it, because the broker may have been upgraded.
	bulkRetry = 5 * time.Minute
)

// Bulk manages a TCP connection beside a QUIC connection, for streams that read a backlog: TCP needs a fraction of the
// processor time per byte. Their sessions still belong to the QUIC connection, which alone brings metadata and decides
// whether the broker is alive. A nil *Bulk never has a connection. All methods are safe for concurrent use and do not block.
type Bulk struct {
	c       *Cluster
	primary *conn.Conn
	offered atomic.Pointer[conn.Conn] // what Acquire hands out; changed under mu

	mu      sync.Mutex // guards the following
	meter   meter
	busyAt  time.Time // when the meter last passed its threshold
	running bool      // run is dialling, holds the connection, or pauses after a failure
	streams int       // that have acquired the connection
}

// Bulk returns the Bulk of a connection, or nil unless the transport is automatic and the connection uses QUIC.
func (c *Cluster) Bulk(cn *conn.Conn) *Bulk {
	if c.cfg.Conn.Transport != conn.Auto || cn.Transport() != conn.QUIC || !cn.Clock().Known() {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.peers[cn.Broker()]
	if p == nil || p.conn != cn {
		return nil
	}
	if p.bulk == nil || p.bulk.primary != cn {
		p.bulk = &Bulk{c: c, primary: cn}
	}
	return p.bulk
}

// IsBacklog reports whether a batch with this append time counts as backlog.
func (b *Bulk) IsBacklog(appendMillis int64) bool {
	return b != nil && b.primary.Clock().At(time.Now()).Sub(time.UnixMilli(appendMillis)) >= backlogAge
}

// Consumed notes that the application has consumed so many bytes of backlog, and dials if TCP is worth a connection.
func (b *Bulk) Consumed(bytes int) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if now.Sub(b.meter.since) > time.Second {
		b.meter = meter{since: now}
	}
	switch b.meter.bytes += bytes; {
	case b.running && b.meter.bytes >= bulkKeepBytes:
		b.busyAt = now
	case b.meter.bytes >= bulkOpenBytes:
		b.busyAt, b.running = now, true
		b.c.wg.Go(b.run)
	}
}

// Offered reports whether streams should use the TCP connection. Those that have it should leave it otherwise.
func (b *Bulk) Offered() bool { return b != nil && b.offered.Load() != nil }

// Acquire returns the TCP connection, or nil if none is offered. It is not closed as idle before Release.
func (b *Bulk) Acquire() *conn.Conn {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	cn := b.offered.Load()
	if cn != nil {
		b.streams++
	}
	return cn
}

// Release undoes an Acquire that returned a connection. It reports whether that connection has ended.
func (b *Bulk) Release(cn *conn.Conn) (lost bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.streams--
	if lost = cn.Err() != nil; lost {
		b.offered.CompareAndSwap(cn, nil) // the next stream may ask before run has noticed
	}
	return lost
}

func (b *Bulk) run() {
	if err := b.connect(); err != nil && b.primary.Err() == nil && b.c.ctx.Err() == nil {
		b.c.cfg.Log.Info("TCP failed, so backlogs are read over QUIC", "broker", b.primary.Broker(), "retry_after", bulkRetry, "error", err)
		_ = sleep(b.c.ctx, bulkRetry, b.primary.Done())
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.running, b.meter = false, meter{}
}

// connect dials, and holds the connection until it is idle or fails.
func (b *Bulk) connect() error {
	c, primary := b.c, b.primary
	to := conn.Target{Addr: primary.Addr(), At: primary.At(), Topics: metadataSubscription(nil), Transport: conn.TCP, Optional: true}
	cn, err := conn.Dial(c.ctx, to, &c.cfg.Conn)
	if err != nil {
		return err
	}
	defer cn.Close(conn.ErrReplaced)
	if h := cn.Hello(); h.Broker != primary.Broker() || h.Cluster != primary.Hello().Cluster { // behind a load balancer
		return fmt.Errorf("TCP leads to broker %d of cluster %q", h.Broker, h.Cluster)
	}
	silent := make(bulkEvents, 1)
	cn.Start(silent)
	c.cfg.Log.Info("reading a backlog over TCP", "broker", cn.Broker(), "addr", cn.Addr())
	defer b.withdraw()
	for b.offer(cn) {
		select {
		case <-time.After(bulkIdle / 10):
		case <-cn.Done():
			return cn.Err()
		case <-silent:
			return conn.ErrSilent
		case <-primary.Done():
			return nil
		case <-c.ctx.Done():
			return context.Cause(c.ctx)
		}
	}
	return nil
}

// offer offers the connection unless it is idle, and reports whether it is still needed.
func (b *Bulk) offer(cn *conn.Conn) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.busyAt) >= bulkIdle {
		cn = nil
	}
	b.offered.Store(cn)
	return cn != nil || b.streams > 0
}

func (b *Bulk) withdraw() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.offered.Store(nil)
}

// bulkEvents implements conn.Events. It signals silence, and ignores what the QUIC connection reports as well.
type bulkEvents chan struct{}

func (bulkEvents) Metadata(*conn.Conn, *wire.Metadata)      {}
func (bulkEvents) Changes(*conn.Conn, *wire.MetadataChange) {}
func (bulkEvents) Leaders(*conn.Conn, []wire.Leader)        {}
func (bulkEvents) GoAway(*conn.Conn, *wire.GoAway)          {}
func (bulkEvents) Overload(*conn.Conn, *wire.Overload)      {}
func (bulkEvents) Late(*conn.Conn)                          {}
func (e bulkEvents) Silent(*conn.Conn, bool)                { wait.Signal(e) }
