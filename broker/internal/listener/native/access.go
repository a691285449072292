package native

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/broker/internal/relay"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// use is what a stream of a client does as long as it is open.
type use struct {
	role         protocol.Role
	topic        string
	subscription string
	letters      bool // not by a stream of its own: brokers publish the dead letters of a worker
}

// identify finds out who the client is and lets it in.
func (c *conn) identify(h *wire.Hello) *protocol.Error {
	if open := c.srv.cfg.Open; open != nil && !c.relayed {
		if err := open(); err != nil {
			return protocol.Errorf(protocol.CodeUnavailable, "%v", err)
		}
	}
	if r, ok := c.tc.(*relay.Conn); ok && r.Identity() != "" {
		c.proof = access.Relayed(r.Identity())
	} else {
		ctx, cancel := context.WithTimeout(c.ctx, c.srv.cfg.Limits.RequestTimeout)
		c.proof = c.srv.gate.Examine(ctx, h.Token, c.tc.Certificates())
		cancel()
	}
	who, err := c.srv.gate.Admit(c.proof)
	if err != nil {
		return backend.AsError(err)
	}
	room := true
	if c.relayed {
		c.meter, c.left = c.srv.meters.JoinRelayed(who.Account)
	} else {
		c.meter, c.left, room = c.srv.meters.Join(who.Account, int(who.Quota.Connections))
	}
	if !room {
		return protocol.Errorf(protocol.CodeTooManyConns, "%s has %d connections to this broker, as many as its quota allows", who.Account, who.Quota.Connections)
	}
	c.who.Store(who)
	return nil
}

// table returns the identities with the rights that they have now.
func (s *Server) table() *access.Table { return s.book.Table().At(s.cfg.Now()) }

// followAccess looks at all clients again when identities or rights have changed.
func (s *Server) followAccess(ctx context.Context) {
	for known := s.book.Table(); ; {
		changed := s.cfg.Meta.Changed()
		if now := s.book.Table(); now != known {
			known = now
			s.meters.Sweep(now)
			s.Recheck()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// SetTokens replaces the tokens that may do everything. Who came with one that is gone is sent away.
func (s *Server) SetTokens(tokens [][]byte) {
	s.operators.Store(sums(tokens))
	s.Recheck()
}

// Recheck sends away the clients that would not be let in any more.
func (s *Server) Recheck() {
	for _, c := range s.all() {
		c.recheck()
	}
}

// recheck ends the connection if the client would not be let in any more, or would not be allowed to do what it does: it comes again, and is
// told at the stream in question.
func (c *conn) recheck() {
	c.checkMu.Lock()
	defer c.checkMu.Unlock()
	before := c.who.Load()
	if before == nil {
		return
	}
	who, err := c.srv.gate.Admit(c.proof)
	if err != nil { // not as the client is told at its next hello: it may have another credential by now, and nothing is lost then
		c.stopGracefully(protocol.Errorf(protocol.CodeClosing, "the client must authenticate again: %s", backend.AsError(err).Message))
		return
	}
	c.who.Store(who) // before the look at what is open: streams are noted before they look at this
	if who.Principal() != before.Principal() || who.Account != before.Account {
		c.stopGracefully(protocol.Errorf(protocol.CodeClosing, "%s; it only has to connect again", another(before, who)))
		return
	}
	if u, ok := c.forbidden(who); ok {
		c.stopGracefully(protocol.Errorf(protocol.CodeClosing, "%s may not %s %s any more", who.Identity, u.role, u.topic))
		return
	}
	if who.Rights != before.Rights {
		if ctl := c.control.Load(); ctl != nil {
			c.srv.metadata.resync(ctl)
		}
	}
	c.expire(who)
}

// another says how a client has become somebody else. Its connection cannot go on, even with the same rights: its meter, and the brokers to which its
// streams are relayed, know it as who it was.
func another(before, now *access.Caller) string {
	switch before.Principal() {
	case now.Principal():
		return fmt.Sprintf("%s counts against the quota of %s now", now.Identity, now.Account)
	case access.Anybody:
		return fmt.Sprintf("the broker let the client in before it knew its credential, as happens just after a start, and knows it as %s now", now.Identity)
	}
	return fmt.Sprintf("the client was let in as %s, and its credential is that of %s now", before.Principal(), now.Principal())
}

// confirm looks at the client again as the whole cluster knows it: this broker may have been away while access control was turned on, or while
// somebody's rights were taken back, and what it passes on to the metadata counts everywhere.
func (c *conn) confirm(ctx context.Context) error {
	if c.srv.cfg.Meta.Sync(ctx) != nil {
		return protocol.Errorf(protocol.CodeUnavailable, "the metadata cannot be changed now (are most brokers up?); nothing was changed")
	}
	c.recheck()
	if c.ctx.Err() != nil {
		return c.why()
	}
	return nil
}

// forbidden returns something that the client does and may not do.
func (c *conn) forbidden(who *access.Caller) (use, bool) {
	c.usesMu.Lock()
	defer c.usesMu.Unlock()
	for u := range c.uses {
		if !who.Rights.May(u.role, u.topic, u.subscription) {
			return u, true
		}
	}
	return use{}, false
}

// expire looks at the client again when its credential ends. It is called after each change of anybody's rights, and sets one timer.
func (c *conn) expire(who *access.Caller) {
	c.usesMu.Lock()
	defer c.usesMu.Unlock()
	if who.Ends.IsZero() || who.Ends.Equal(c.ends) {
		return
	}
	c.ends = who.Ends
	ends := time.AfterFunc(max(0, who.Ends.Sub(c.srv.cfg.Now())), func() {
		c.usesMu.Lock()
		c.ends = time.Time{} // the clock may have been set back
		c.usesMu.Unlock()
		c.recheck()
	})
	context.AfterFunc(c.ctx, func() { ends.Stop() })
}

// authorizeStream is begin for the stream that a frame opens.
func (c *conn) authorizeStream(kind protocol.Kind, body []byte) (done func(), err error) {
	if kind == protocol.KindProduceOpen {
		var m wire.ProduceOpen
		if err := m.Decode(body); err != nil {
			return nil, err
		}
		if err := c.mayProduceAs(m.Producer); err != nil {
			return nil, err
		}
		return c.begin(protocol.RolePublish, m.Topic, "")
	}
	var m wire.ConsumeOpen
	if err := m.Decode(body); err != nil {
		return nil, err
	}
	return c.begin(protocol.RoleConsume, m.Topic, m.Subscription)
}

// begin notes what a stream is about to do until done is called, or refuses it. A topic that is not known here is refused, too: rights are on
// names, and it may come at any moment.
func (c *conn) begin(role protocol.Role, id protocol.TopicID, subscription string) (done func(), err error) {
	t, err := c.srv.cfg.Topic(id)
	if err != nil {
		return nil, err
	}
	done = c.note(use{role: role, topic: t.Name, subscription: subscription})
	if err := c.mayByID(role, &t, subscription); err != nil {
		done()
		return nil, err
	}
	return done, nil
}

// note counts a use until done is called. It comes before the right is checked, so that no change of rights falls in between.
func (c *conn) note(u use) (done func()) {
	c.usesMu.Lock()
	defer c.usesMu.Unlock()
	if c.uses == nil {
		c.uses = map[use]int{}
	}
	c.uses[u]++
	return func() {
		c.usesMu.Lock()
		defer c.usesMu.Unlock()
		if c.uses[u]--; c.uses[u] == 0 {
			delete(c.uses, u)
		}
	}
}

// may refuses what the client has no right to.
func (c *conn) may(role protocol.Role, topic, subscription string) error {
	who := c.who.Load()
	if who.Rights.May(role, topic, subscription) {
		if role == protocol.RolePublish {
			return c.srv.mayAppend(who.Identity, topic)
		}
		return nil
	}
	return c.refuse(who, role, topic, subscription)
}

// mayByID is may for a topic that the client named by its ID. IDs can be counted through, so a refusal names only topics that the client sees.
func (c *conn) mayByID(role protocol.Role, t *wire.TopicInfo, subscription string) error {
	if who := c.who.Load(); !who.Rights.Sees(t.Name) {
		return c.refuse(who, role, nameless(t.ID), subscription)
	}
	return c.may(role, t.Name, subscription)
}

// nameless stands for the name of a topic, and is no valid one.
func nameless(id protocol.TopicID) string { return fmt.Sprintf("#%d", id) }

func (c *conn) refuse(who *access.Caller, role protocol.Role, topic, subscription string) error {
	_, why := c.srv.table().Explain(who.Principal(), role, topic, subscription)
	return protocol.Errorf(protocol.CodeForbidden, "%s", why)
}

// Authorize reports whether the holder of a token, "" for none, may do something on the whole cluster; nil: yes. It is for other ways to this broker
// than its protocol, which others may reach: who has shown nothing may do nothing there, also while access control is off.
func (s *Server) Authorize(ctx context.Context, remote, token string, role protocol.Role) error {
	who, err := s.gate.Admit(s.gate.Examine(ctx, []byte(token), nil))
	if err == nil {
		err = authorize(who, role)
	}
	if refusal(err) {
		s.audit(Event{Remote: remote, Action: role.String(), Target: "admin port"}, who, err)
	}
	return err
}

func authorize(who *access.Caller, role protocol.Role) error {
	if who.Identity == access.Anybody {
		return protocol.Errorf(protocol.CodeUnauthorized, "a token of this cluster is needed here, also while access control is off: the data directory of "+
			"each broker has one in operator-token")
	}
	if who.Rights.All() || role == protocol.RoleObserve && who.Rights.Observes() {
		return nil
	}
	return protocol.Errorf(protocol.CodeForbidden, "%s may not %s the cluster", who.Identity, role)
}

// onCluster refuses what is on the whole cluster to others than those with a role there.
func (c *conn) onCluster(role protocol.Role) error {
	who := c.who.Load()
	if who.Rights.All() || role == protocol.RoleObserve && who.Rights.Observes() {
		return nil
	}
	return c.refuse(who, role, "", "")
}

// sees reports whether a topic is there for the client.
func (c *conn) sees(topic string) bool { return c.who.Load().Rights.Sees(topic) }

// view returns which topics the client sees; nil: all.
func (c *conn) view() func(topic string) bool {
	if rights := c.who.Load().Rights; !rights.Observes() {
		return rights.Sees
	}
	return nil
}

// quotaLook is how often a stream that pauses looks whether its client's quota was changed: what is paid slowly may take days.
const quotaLook = time.Second

// throttle has a stream wait as long as its client's quota says, or until ctx ends. QUIC's flow control passes that on to the client.
func (c *conn) throttle(ctx context.Context, use access.Use, bytes, records int) {
	q := c.who.Load().Quota
	for left := use(c.meter, q, bytes, records, time.Now()); left > 0; {
		begun := time.Now()
		wait(ctx.Done(), min(left, quotaLook))
		c.meter.Paused(time.Since(begun))
		if ctx.Err() != nil {
			return
		}
		left -= quotaLook
		if now := c.who.Load().Quota; *now != *q {
			q, left = now, use(c.meter, now, 0, 0, time.Now())
		}
	}
}

// AsksForToken reports whether a client that shows nothing is refused for that.
func (s *Server) AsksForToken() bool {
	_, err := s.gate.Admit(access.Proof{})
	return errors.Is(err, protocol.ErrUnauthorized)
}
