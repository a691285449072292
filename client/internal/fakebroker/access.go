package fakebroker

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/catalog"
	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Me is the identity of clients that show no known token, if it exists. While access control is on, its rules apply to
// the streams of all clients. The rules of other identities are only reported.
const Me = "me"

// The broker's default topics.segment_bytes and raft.compact_bytes, from which the usage of an account follows.
const segmentBytes, compactBytes = 64 << 20, 64 << 20

// governance holds the identities. It is guarded by Cluster.mu.
type governance struct {
	state access.State
	table *access.Table // of state
	token string        // that clients must show; "": none
}

// rebuild must follow each change of the state.
func (g *governance) rebuild() { g.table = access.NewTable(&g.state, g.table) }

// put replaces an identity, or deletes it if id is nil.
func (g *governance) put(name string, id *wire.Identity) {
	records := xslices.Filter(g.state.Records, func(r *access.Record) bool { return r.Name != name })
	if id != nil {
		records = append(records, access.NewRecord(name, 0, id.Append(nil)))
	}
	slices.SortFunc(records, func(a, b *access.Record) int { return strings.Compare(a.Name, b.Name) })
	g.state.Records = records
	g.rebuild()
}

// newGate returns a gate that admits clients by a table.
func newGate(t *access.Table) *access.Gate {
	return access.NewGate(access.GateConfig{Table: func() *access.Table { return t }})
}

// unrestricted returns a caller with all rights, for one of the cluster's own identities.
func unrestricted(identity string) *access.Caller {
	// Access control is off there.
	who, _ := newGate(access.NewTable(&access.State{}, nil)).Admit(access.Relayed(identity))
	return who
}

// caller returns who the client is now. Unlike a broker, it refuses nobody. It is called with Cluster.mu held.
func (s *session) caller() *access.Caller {
	g := newGate(s.n.c.access.table)
	for _, proof := range []access.Proof{g.Examine(context.Background(), []byte(s.token), nil), access.Relayed(Me)} {
		if who, err := g.Admit(proof); err == nil && who.Identity != access.Anybody && who.Identity != protocol.Anonymous {
			return who
		}
	}
	return unrestricted(access.Anybody)
}

// Govern turns access control on, so that clients may do only what the rules allow. It closes all connections.
func (c *Cluster) Govern(rules ...wire.Rule) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.access.state.On = true
	c.access.put(Me, &wire.Identity{Name: Me, Rules: rules})
	c.sendAway(protocol.CodeClosing, "rights have changed", func(*session) bool { return true })
	c.publish()
}

// Admit accepts only the clients that present a token, and disconnects the others.
func (c *Cluster) Admit(token string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.access.token = token
	c.sendAway(protocol.CodeUnauthorized, "the token was revoked", func(s *session) bool { return s.token != token })
}

// Tokens returns those of the given tokens that an identity has.
func (c *Cluster) Tokens(identity string, of ...string) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	id, _ := c.access.table.Find(identity)
	return slices.DeleteFunc(of, func(token string) bool {
		sum := sha256.Sum256([]byte(token))
		return !slices.ContainsFunc(id.Credentials, func(have wire.Credential) bool { return bytes.Equal(have.Hash, sum[:]) })
	})
}

// sendAway closes connections, and waits until they are closed. Called with mu held.
func (c *Cluster) sendAway(code protocol.Code, why string, whom func(*session) bool) {
	var closing sync.WaitGroup
	defer closing.Wait()
	for _, n := range c.nodes {
		n.mu.Lock()
		for s := range n.open {
			if whom(s) {
				closing.Go(func() { _ = s.qc.CloseWithError(quic.ApplicationErrorCode(code), why) })
			}
		}
		n.mu.Unlock()
	}
}

// answerAccess answers requests about who may do what. Called with Cluster.mu held.
func (s *session) answerAccess(req *wire.Request) (_ *wire.Response, err error) {
	c, who, resp := s.n.c, s.caller(), &wire.Response{}
	aboutItself := req.ReadPermissions != nil || req.ExplainAccess != nil && req.ExplainAccess.Identity == ""
	// A test needs no token to administer access, whatever the rules of Me are.
	if who.Credential == "" && !aboutItself {
		who = unrestricted(access.Operators)
	}
	t := c.access.table.At(time.Now())
	switch {
	case req.Access != nil:
		resp.Access = t.List(who, req.Access, 0) // the smallest pages exercise the client's paging
	case req.ChangeAccess != nil && req.ChangeAccess.Identity == "":
		resp.ChangeAccess, err = c.access.setSwitch(who, req.ChangeAccess)
	case req.ChangeAccess != nil:
		resp.ChangeAccess, err = c.access.change(who, req.ChangeAccess)
		if err == nil && c.cfg.AccessChanged != nil {
			err = c.cfg.AccessChanged()
		}
	case req.ExplainAccess != nil:
		resp.ExplainAccess, _, err = t.ExplainTo(who, req.ExplainAccess, c.named(req.ExplainAccess.Topic))
	case req.ReadPermissions != nil:
		resp.ReadPermissions = who.Rights.Permissions(req.ReadPermissions, c.named(req.ReadPermissions.Topic))
	case req.ReadUsage != nil:
		resp.ReadUsage, err = t.Usage(who, req.ReadUsage.Account, s.n.meters(), access.Inventory{
			Catalog:   catalog.Of(c.image(s.n)),
			Footprint: func(c wire.TopicConfig) float64 { return topicrules.Footprint(c, segmentBytes, compactBytes) },
		})
	case req.ListClients != nil:
		resp.ListClients = s.n.clients(req.ListClients.After)
	default:
		err = protocol.Errorf(protocol.CodeUnsupported, "the in-memory broker does not implement this request")
	}
	return resp, err
}

// meters returns meters that count the node's current connections, and no traffic. It is called with Cluster.mu held.
func (n *node) meters() *access.Meters {
	n.mu.Lock()
	defer n.mu.Unlock()
	m := &access.Meters{}
	for s := range n.open {
		m.Join(s.caller().Account, 0, nil)
	}
	return m
}

// admit refuses a client without the token.
func (s *session) admit(hello *wire.Hello) error {
	c := s.n.c
	c.mu.Lock()
	defer c.mu.Unlock()
	s.name, s.token = hello.ClientName, string(hello.Token)
	if c.access.token != "" && s.token != c.access.token {
		return protocol.Errorf(protocol.CodeUnauthorized, "the client's token is not one of this cluster's")
	}
	return nil
}

// entitled refuses a stream that the rules do not allow.
func (s *session) entitled(kind protocol.Kind, body []byte) error {
	role, id, subscription := protocol.RoleConsume, protocol.TopicID(0), ""
	var err error
	switch kind {
	case protocol.KindProduceOpen:
		var m wire.ProduceOpen
		err = m.Decode(body)
		role, id = protocol.RolePublish, m.Topic
	case protocol.KindConsumeOpen:
		var m wire.ConsumeOpen
		err = m.Decode(body)
		id, subscription = m.Topic, m.Subscription
	case protocol.KindWorkOpen:
		var m wire.WorkOpen
		err = m.Decode(body)
		id, subscription = m.Topic, m.Subscription
	case protocol.KindJoin:
		var m wire.Join
		err = m.Decode(body)
		id, subscription = m.Topic, m.Subscription
	}
	scope, refused := s.n.c.authorize(role, id, subscription)
	if scope != nil && kind == protocol.KindWorkOpen {
		refused = protocol.Errorf(protocol.CodeForbidden, "a rule with a prefix allows no workers")
	}
	return cmp.Or(refused, err)
}

// authorize returns why clients lack a role on a topic, or else the prefixes to which they are limited, nil for all.
func (c *Cluster) authorize(role protocol.Role, id protocol.TopicID, subscription string) (scope *keyscope.Scope, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.topic(id)
	if t.name == "" {
		return nil, nil
	}
	if err = c.checkRole(role, t.name, subscription); err == nil {
		return nil, nil
	}
	use := keyscope.Use{Role: role, Topic: t.name, Subscription: subscription, Compacted: t.config.Compacted}
	if scope = c.enforced().Scope(use); scope != nil {
		return scope, nil
	}
	return nil, err
}

// authorizeBatch refuses a batch that has a record outside the clients' prefixes.
func (c *Cluster) authorizeBatch(topic protocol.TopicID, b []byte) error {
	scope, _ := c.authorize(protocol.RolePublish, topic, "") // the role was checked when the stream opened
	if scope == nil {
		return nil
	}
	it, err := batch.Records(b, batch.ReadOptions{Checked: true})
	if err != nil {
		return err
	}
	for r, ok := it.Next(); ok; r, ok = it.Next() {
		if err := scope.CheckRecord(&r); err != nil {
			return err
		}
	}
	return it.Err()
}

// enforced returns the rights to which clients are limited, or nil. It is called with mu held.
func (c *Cluster) enforced() *access.Rights {
	if !c.access.state.On {
		return nil
	}
	return c.access.table.Rights(Me)
}

// sees reports whether a topic is there for clients. Called with mu held.
func (c *Cluster) sees(topic string) bool {
	rights := c.enforced()
	return rights == nil || rights.Sees(topic)
}

// checkRole returns why clients lack a role on a whole topic. It is called with mu held.
func (c *Cluster) checkRole(role protocol.Role, topic, subscription string) error {
	if rights := c.enforced(); rights == nil || rights.May(role, topic, subscription) {
		return nil
	}
	_, why := c.access.table.Explain(Me, role, topic, subscription)
	return protocol.Errorf(protocol.CodeForbidden, "%s", why)
}

// setSwitch turns access control on or off.
func (g *governance) setSwitch(who *access.Caller, r *wire.ChangeAccess) (*wire.AccessChanged, error) {
	if err := g.table.CheckSwitch(who, r); err != nil {
		return nil, err
	}
	on := *cmp.Or(r.Switch, &g.state.On)
	if !r.DryRun {
		g.state.On = on
		g.rebuild()
	}
	return &wire.AccessChanged{On: on}, nil
}

// change creates, changes or deletes an identity.
func (g *governance) change(who *access.Caller, r *wire.ChangeAccess) (*wire.AccessChanged, error) {
	next, err := g.table.Change(who, r, uint64(time.Now().UnixMilli()))
	if err != nil {
		return nil, err
	}
	if !r.DryRun {
		g.put(r.Identity, next)
	}
	return &wire.AccessChanged{On: g.state.On, Identity: access.WithoutHashes(*cmp.Or(next, &wire.Identity{}))}, nil
}

// clients lists a node's clients, one for each page. It is called with Cluster.mu held.
func (n *node) clients(after uint64) *wire.Clients {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := slices.SortedFunc(maps.Keys(n.open), func(a, b *session) int { return cmp.Compare(a.number, b.number) })
	out := &wire.Clients{}
	for _, s := range all {
		switch {
		case s.number <= after:
		case len(out.Clients) == 1:
			out.More = true
		default:
			client := wire.ConnectedClient{Number: s.number, Name: s.name, Address: s.qc.RemoteAddr().String(), SinceMillis: 1}
			if who := s.caller(); who.Identity != access.Anybody {
				client.Identity, client.Credential = who.Name(), who.Credential
			}
			out.Clients = append(out.Clients, client)
		}
	}
	return out
}
