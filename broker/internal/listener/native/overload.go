package native

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// noticeValidity is how long an overload notice lasts, and noticeRepeat how often it is sent while it does not change.
	noticeValidity, noticeRepeat = time.Second, 250 * time.Millisecond
	// noticePoll is how often new publishers and the notices of other brokers are looked for during an overload.
	noticePoll = 50 * time.Millisecond
	// noticePause is the pause after a round for each notice that it has sent. It bounds them to 20,000 a second.
	noticePause = 50 * time.Microsecond
	// publisherMemory is how long a client receives notices after its last publish.
	publisherMemory = 5 * time.Second
)

// noticeTarget is a connection that publishes to the partitions of one broker. A nil target wants no notices.
type noticeTarget struct {
	control *control
	used    atomic.Bool // it has published since the last round

	// Only sendOverloadNotices uses these.
	usedAt, toldAt time.Time
	told           backend.OverloadNotice
}

func (t *noticeTarget) published() {
	if t != nil && !t.used.Load() {
		t.used.Store(true)
	}
}

// due reports whether the target must be sent a notice now, and if so assumes that it is.
func (t *noticeTarget) due(n backend.OverloadNotice, now time.Time) bool {
	if t.used.Swap(false) {
		t.usedAt = now
	}
	switch {
	case !n.Active() && !t.told.Active():
		return false
	case n.Active() && (now.Sub(t.usedAt) > publisherMemory || n == t.told && now.Sub(t.toldAt) < noticeRepeat):
		return false
	}
	t.told, t.toldAt = n, now
	return true
}

// noticeTargets holds the targets by the broker to which they publish, each until its connection ends.
type noticeTargets struct {
	mu       sync.Mutex
	byBroker map[protocol.BrokerID]*brokerTargets // guarded by mu
	sequence uint64                               // guarded by mu
}

type brokerTargets struct {
	byConn     map[*conn]*noticeTarget
	overloaded bool // in the last round
}

// noticeTarget returns the connection's target for the notices of a broker, or nil if the client takes none.
func (c *conn) noticeTarget(broker protocol.BrokerID) *noticeTarget {
	ctl := c.control.Load()
	if ctl == nil || !slices.Contains(c.features, protocol.FeatureOverload) {
		return nil
	}
	n := &c.srv.notices
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.byBroker == nil {
		n.byBroker = map[protocol.BrokerID]*brokerTargets{}
	}
	if n.byBroker[broker] == nil {
		n.byBroker[broker] = &brokerTargets{byConn: map[*conn]*noticeTarget{}}
	}
	targets := n.byBroker[broker].byConn
	if targets[c] == nil {
		targets[c] = &noticeTarget{control: ctl}
	}
	return targets[c]
}

// remove forgets a connection whose streams have ended.
func (n *noticeTargets) remove(c *conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for broker, targets := range n.byBroker {
		if delete(targets.byConn, c); len(targets.byConn) == 0 {
			delete(n.byBroker, broker)
		}
	}
}

// sendOverloadNotices tells the clients that publish what this broker, and the leaders to which it relays, ask of them.
func (s *Server) sendOverloadNotices(ctx context.Context) {
	for ctx.Err() == nil {
		own, changed := s.cfg.Overload()
		sent, overloaded := s.noticeRound(own)
		if sent > 0 {
			wait.For(ctx, time.Duration(sent)*noticePause)
		}
		poll := noticeRepeat
		if overloaded {
			poll = noticePoll
		}
		select {
		case <-changed:
		case <-time.After(poll):
		case <-ctx.Done():
		}
	}
}

// noticeRound queues the notices that are due. It returns their number, and whether any broker is overloaded.
func (s *Server) noticeRound(own backend.OverloadNotices) (sent int, overloaded bool) {
	s.notices.mu.Lock()
	defer s.notices.mu.Unlock()
	s.notices.sequence++
	now := time.Now()
	for broker, targets := range s.notices.byBroker {
		n, active := backend.OverloadNotice{}, len(own) > 0
		m := wire.Overload{Sequence: s.notices.sequence, ValidMillis: uint32(noticeValidity.Milliseconds())}
		if broker != s.cfg.Self {
			if s.cfg.PeerOverload == nil {
				continue
			}
			n, m.Broker = s.cfg.PeerOverload(broker), broker
			active = n.Active()
		}
		if !active && !targets.overloaded {
			continue
		}
		targets.overloaded, overloaded = active, overloaded || active
		for c, t := range targets.byConn {
			if broker == s.cfg.Self {
				n = own.For(c.principal.Holder().Connection)
			}
			if t.due(n, now) {
				m.Class, m.ReducePercent, m.Cause = n.Class, n.ReducePercent, n.Cause
				m.DefaultClass, m.MostUrgentClass = c.principal.Priorities()
				t.control.send(protocol.KindOverload, &m)
				sent++
			}
		}
	}
	return sent, overloaded
}
