package backend

import (
	"context"
	"fmt"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// use is a right that a client exercises for as long as one of its streams is open.
type use struct {
	role         protocol.Role
	topic        string
	subscription string
	consumer     string          // the name of the consumer or worker
	deadLetters  bool            // brokers publish a worker's dead letters, so this use has no stream of its own
	scope        *keyscope.Scope // the client's prefixes when the stream opened; nil for the whole topic

	ownedOn protocol.TopicID // the topic, if the stream depends on who owns its subscription
	replies bool             // the stream reads the client's replies
}

// allowedBy reports whether the stream may continue with the given rights.
func (u use) allowedBy(r *access.Rights) bool {
	if whole := r.May(u.role, u.topic, u.subscription); whole || u.scope == nil {
		return whole
	}
	now := r.Scope(u.scope.Use())
	return now != nil && now.Covers(u.scope)
}

// Grant is a client's permission for one stream. The listener either calls Open to serve the stream here, or relays the
// stream to another broker. It holds the grant until the stream has ended, and the client is disconnected if it loses
// the right meanwhile. A grant belongs to one goroutine.
type Grant[T any] struct {
	p    *Principal
	open func(context.Context) (T, error)
	uses []use

	replies    bool            // the client reads its replies
	checksKeys bool            // the stream enforces prefixes, so a rule with one is enough to open it
	scope      *keyscope.Scope // set by authorize if the client is limited to prefixes
	// reads is what the stream keeps awake, if anything. counted says that it is among the backend's open reads.
	reads   protocol.TopicPartition
	counted bool
	// uncount ends the stream's registration as a responder of its topic. It is nil unless one was opened here.
	uncount func()
	// unfollow removes the stream from the backend's selections. It is nil unless the stream is among them.
	unfollow func()
	// filterBytes is what the stream's key filters count against the limits.
	filterBytes int64

	// These fields describe the stream in the audit and the list of clients.
	role         protocol.Role
	topic        protocol.TopicID
	subscription string
	consumer     string
}

// Open opens the stream on this broker. It may be called again after an error.
func (g *Grant[T]) Open(ctx context.Context) (stream T, err error) {
	if err := g.p.revokedErr(); err != nil {
		return stream, err
	}
	if g.open == nil { // a revocation would not find this stream
		return stream, protocol.Errorf(protocol.CodeInternal, "the grant is closed")
	}
	stream, err = g.open(ctx)
	if err == nil && g.reads.Topic != 0 && !g.counted {
		g.counted = true
		g.p.b.reads.add(g.reads, 1)
	}
	if err == nil && g.subscription != "" && g.uncount == nil {
		g.uncount = g.p.b.responders.Add(g.topic)
	}
	return stream, err
}

// Close releases the grant. If the stream failed, here or on the broker that it was relayed to, err is the reason, and
// it is audited if it is a refusal.
func (g *Grant[T]) Close(err error) {
	if isRefusal(err) {
		g.p.audit(g.role.String(), g.p.describeTopicID(g.topic, g.subscription), err)
	}
	if g.uncount != nil {
		g.uncount()
		g.uncount = nil
	}
	if g.counted {
		g.counted = false
		g.p.b.reads.add(g.reads, -1)
	}
	g.follow(nil)
	g.p.mu.Lock()
	defer g.p.mu.Unlock()
	for _, u := range g.uses {
		g.p.uses[u]--
		if g.p.uses[u] == 0 {
			delete(g.p.uses, u)
		}
	}
	g.p.releaseFilters(g.filterBytes)
	g.uses, g.open, g.filterBytes = nil, nil, 0
}

// follow replaces the grant's entry in the backend's selections. Nil removes it.
func (g *Grant[T]) follow(s *selection) {
	if g.unfollow != nil {
		g.unfollow()
		g.unfollow = nil
	}
	if s != nil {
		g.unfollow = g.p.b.selections.add(s)
	}
}

// authorize checks the client's role on the grant's topic. It refuses a topic that this broker does not know yet,
// because rights apply to names and the topic may appear at any moment.
func (g *Grant[T]) authorize() error {
	if err := g.p.revokedErr(); err != nil {
		return err
	}
	t, err := g.p.b.cfg.Topic(g.topic)
	if err != nil {
		return err
	}
	u := use{role: g.role, topic: t.Name, subscription: g.subscription, consumer: g.consumer}
	if g.checksKeys {
		g.scope = limitedScope(g.p.who.Load().Rights, keyUse(g.role, &t, g.subscription))
	}
	u.scope, u.replies = g.scope, g.replies
	if g.subscription != "" && u.allowedBy(g.p.who.Load().Rights) {
		if err := g.p.claimSubscription(&t, g.subscription); err != nil {
			return err
		}
		u.ownedOn = t.ID
	}
	return g.track(u, func() error { return g.p.checkUse(u, &t) })
}

// checkUse checks the client's right to a stream. It does not block.
func (p *Principal) checkUse(u use, t *wire.TopicInfo) error {
	who := p.who.Load()
	if u.scope == nil || !u.allowedBy(who.Rights) {
		if err := p.checkTopicByID(u.role, t, u.subscription); err != nil {
			return err
		}
	}
	switch {
	case u.role == protocol.RolePublish:
		return p.b.checkAuditTopic(who.Identity, t.Name)
	case u.subscription != "" && u.ownedOn == 0:
		return protocol.Errorf(protocol.CodeUnavailable, "the client's rights have just changed")
	}
	return p.checkOthers(who, u)
}

// checkOthers checks the parts of a use that depend on other identities.
func (p *Principal) checkOthers(who *access.Caller, u use) error {
	switch {
	case u.ownedOn != 0 && !p.keepsSubscription(who, u.ownedOn, u.subscription):
		return access.NotOwner(who.Identity, u.topic, u.subscription)
	case u.replies:
		return p.b.tables.Table().CheckReplyPrivacy(who, u.topic)
	}
	return nil
}

// track records a use until the grant is closed, if check allows it. It calls check with p.mu held; see the package's
// invariant 2.
func (g *Grant[T]) track(u use, check func() error) error {
	g.p.mu.Lock()
	defer g.p.mu.Unlock()
	if err := check(); err != nil {
		return err
	}
	g.uses = append(g.uses, u)
	if g.p.uses == nil {
		g.p.uses = map[use]int{}
	}
	g.p.uses[u]++
	return nil
}

// unless returns the grant, or closes it if its checks ended with an error.
func (g *Grant[T]) unless(err error) (*Grant[T], error) {
	if err != nil {
		g.Close(err)
		return nil, err
	}
	return g, nil
}

// forbiddenUse returns a current use that who has no right to.
func (p *Principal) forbiddenUse(who *access.Caller) (use, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for u := range p.uses {
		if !u.allowedBy(who.Rights) || p.checkOthers(who, u) != nil {
			if u.role == protocol.RoleConsume && u.subscription == "" && injected.Bug("bug.revoked-reader-stays") {
				continue
			}
			return u, true
		}
	}
	return use{}, false
}

// checkTopic checks that the client has a role on a topic.
func (p *Principal) checkTopic(role protocol.Role, topic, subscription string) error {
	who := p.who.Load()
	switch {
	case !who.Rights.May(role, topic, subscription):
		return p.forbid(who, role, topic, subscription)
	case role == protocol.RolePublish:
		return p.b.checkAuditTopic(who.Identity, topic)
	}
	return nil
}

// checkTopicByID is checkTopic for a topic that the client identified by its ID. IDs are easy to enumerate, so the
// error names the topic only if the client may see it.
func (p *Principal) checkTopicByID(role protocol.Role, t *wire.TopicInfo, subscription string) error {
	if who := p.who.Load(); !who.Rights.Sees(t.Name) {
		return p.forbid(who, role, placeholderName(t.ID), subscription)
	}
	return p.checkTopic(role, t.Name, subscription)
}

// placeholderName stands in for the name of a topic. It is not a valid name.
func placeholderName(id protocol.TopicID) string { return fmt.Sprintf("#%d", id) }

// checkCluster checks that the client has a role on the whole cluster.
func (p *Principal) checkCluster(role protocol.Role) error {
	if who := p.who.Load(); !hasClusterRole(who, role) {
		return p.forbid(who, role, "", "")
	}
	return nil
}

func hasClusterRole(who *access.Caller, role protocol.Role) bool {
	return who.Rights.All() || role == protocol.RoleObserve && who.Rights.Observes()
}

// checkAuditTopic checks that only brokers write to the audit topic, the internal topics and that of connection events.
// An administrator may write to the last one, in order to restore a backup.
func (b *Backend) checkAuditTopic(identity, topic string) error {
	if protocol.InternalTopic(topic, true) && b.cfg.InternalTopic(topic) != nil {
		return protocol.Errorf(protocol.CodeForbidden, "only brokers write to the topic %s, which holds the %s", topic, internalTopics[topic].holds)
	}
	if topic == "" || identity == access.Brokers { // the configured names are empty if their features are off
		return nil
	}
	if topic == b.cfg.Sessions.EventsTopic && b.tables.Table().On {
		if rights := b.table().Rights(identity); rights == nil || !rights.All() {
			return errEventsTopic
		}
	}
	if topic == b.cfg.AuditTopic {
		return protocol.Errorf(protocol.CodeForbidden, "only brokers write to the audit topic %s", topic)
	}
	return nil
}

// forbid returns the error that explains why who lacks a role.
func (p *Principal) forbid(who *access.Caller, role protocol.Role, topic, subscription string) error {
	_, why := p.b.table().Explain(who.Principal(), role, topic, subscription)
	return protocol.Errorf(protocol.CodeForbidden, "%s", why)
}
