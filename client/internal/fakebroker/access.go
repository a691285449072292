package fakebroker

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/trunkline/trunkline/internal/engine/keyscope"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Me is the identity of every client. Until Govern gives it rules it may do everything.
const Me = "me"

// governance is who may do what. Rules count for Me alone, and only once it is on. Guarded by Cluster.mu.
type governance struct {
	on         bool
	strict     bool // is only reported
	identities map[string]*wire.Identity
	token      string // that clients must show; "": none
}

// Govern turns access control on: from then on clients may do what the rules say, and nothing else. Streams that may not go on end.
func (c *Cluster) Govern(rules ...wire.Rule) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.access.on = true
	c.access.identities[Me] = &wire.Identity{Name: Me, Rules: rules}
	c.sendAway(protocol.CodeClosing, "rights have changed", func(*session) bool { return true })
	c.publish()
}

// Admit lets in only who shows a token, and sends the others away.
func (c *Cluster) Admit(token string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.access.token = token
	c.sendAway(protocol.CodeUnauthorized, "the token was revoked", func(s *session) bool { return s.token != token })
}

// Tokens returns those of some tokens that an identity has.
func (c *Cluster) Tokens(identity string, of ...string) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(of, func(token string) bool {
		sum := sha256.Sum256([]byte(token))
		return !slices.ContainsFunc(c.access.identities[identity].Credentials, func(have wire.Credential) bool { return bytes.Equal(have.Hash, sum[:]) })
	})
}

// sendAway closes connections, and returns when none of them serves any more. Called with mu held.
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
func (s *session) answerAccess(req *wire.Request) (*wire.Response, error) {
	c := s.n.c
	switch {
	case req.Access != nil:
		return &wire.Response{Access: c.identitiesAfter(req.Access)}, nil
	case req.ChangeAccess != nil:
		changed, err := c.changeAccess(req.ChangeAccess)
		return &wire.Response{ChangeAccess: changed}, err
	case req.ExplainAccess != nil:
		r := req.ExplainAccess
		out := &wire.AccessExplained{Identity: cmp.Or(r.Identity, Me), On: c.access.on}
		out.Allowed, out.Reason = c.explain(out.Identity, r.Role, r.Topic, r.Subscription)
		use := keyscope.Use{Role: r.Role, Topic: r.Topic, Subscription: r.Subscription}
		if scope := c.scope(out.Identity, use); !out.Allowed && scope != nil {
			scope.Explain(r, out)
		}
		return &wire.Response{ExplainAccess: out}, nil
	case req.ListClients != nil:
		return &wire.Response{ListClients: s.n.clients(req.ListClients.After)}, nil
	}
	return nil, protocol.Errorf(protocol.CodeUnsupported, "request")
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
	for _, t := range c.topics {
		if ok, why := c.explain(Me, role, t.name, subscription); c.binds() && t.id == id && !ok {
			use := keyscope.Use{Role: role, Topic: t.name, Subscription: subscription, Compacted: t.config.Compacted}
			if scope = c.scope(Me, use); scope == nil {
				err = protocol.Errorf(protocol.CodeForbidden, "%s", why)
			}
		}
	}
	return scope, err
}

// scope returns what an identity's rules with a prefix allow. Called with mu held.
func (c *Cluster) scope(name string, use keyscope.Use) *keyscope.Scope {
	var rules []keyscope.Rule
	if id, known := c.access.identities[name]; known {
		for _, r := range id.Rules {
			rules = append(rules, keyscope.Rule{Rule: r, Identity: name})
		}
	}
	return keyscope.For(rules, use)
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

// binds reports whether clients may do only what rules say.
func (c *Cluster) binds() bool { return c.access.on && c.access.identities[Me] != nil }

// sees reports whether a topic is there for clients. Called with mu held.
func (c *Cluster) sees(topic string) bool {
	return !c.binds() || slices.ContainsFunc(c.access.identities[Me].Rules, func(r wire.Rule) bool {
		return r.Role.OnCluster() || protocol.MatchesPattern(r.Topics, topic)
	})
}

func (c *Cluster) explain(name string, role protocol.Role, topic, subscription string) (bool, string) {
	id, known := c.access.identities[name]
	if !known {
		return false, "there is no identity " + name
	}
	for _, r := range id.Rules {
		if r.Role == protocol.RoleAdminister || !r.Limited() &&
			(r.Role == role || r.Role == protocol.RoleManage) && protocol.MatchesPattern(r.Topics, topic) &&
			(subscription == "" || r.Subscription == "" || protocol.MatchesPattern(r.Subscription, subscription)) {
			return true, fmt.Sprintf("%s may %s %s", name, r.Role, r.Topics)
		}
	}
	return false, fmt.Sprintf("%s may not %s %s", name, role, topic)
}

// identitiesAfter answers two at a time.
func (c *Cluster) identitiesAfter(r *wire.Access) *wire.AccessList {
	out := &wire.AccessList{On: c.access.on, Strict: c.access.strict}
	for _, name := range slices.Sorted(maps.Keys(c.access.identities)) {
		switch {
		case name <= r.After || r.Identity != "" && name != r.Identity:
		case len(out.Identities) == 2:
			out.More = true
		default:
			id := *c.access.identities[name]
			id.Credentials = slices.Clone(id.Credentials)
			for i := range id.Credentials {
				id.Credentials[i].Hash, id.Credentials[i].SCRAM = nil, nil
			}
			out.Identities = append(out.Identities, id)
		}
	}
	return out
}

// changeAccess takes changes as they are: what brokers refuse beyond names is not for clients to know.
func (c *Cluster) changeAccess(r *wire.ChangeAccess) (*wire.AccessChanged, error) {
	if r.Identity == "" && r.Strict != nil {
		c.access.strict = *r.Strict
		return &wire.AccessChanged{On: c.access.on}, nil
	}
	if r.Identity == "" {
		c.access.on = *r.Switch && !r.DryRun || c.access.on && r.DryRun
		return &wire.AccessChanged{On: *r.Switch}, nil
	}
	old, known := c.access.identities[r.Identity]
	switch {
	case r.Create && known:
		return nil, protocol.Errorf(protocol.CodeInUse, "there is an identity %s already", r.Identity)
	case !r.Create && !known:
		return nil, protocol.Errorf(protocol.CodeNotFound, "there is no identity %s", r.Identity)
	case r.Delete:
		delete(c.access.identities, r.Identity)
		return &wire.AccessChanged{}, nil
	}
	next := wire.Identity{Name: r.Identity}
	if known {
		next = *old
	}
	if r.Suspend != nil {
		next.Suspended = *r.Suspend
	}
	next.Quota, next.Priorities = r.Quota.Of(next.Quota), r.Priorities.Of(next.Priorities)
	next.Credentials = slices.Clone(next.Credentials)
	for _, name := range r.Drop {
		i := slices.IndexFunc(next.Credentials, func(c wire.Credential) bool { return c.Name == name })
		if i < 0 {
			return nil, protocol.Errorf(protocol.CodeNotFound, "%s has no credential %s", r.Identity, name)
		}
		next.Credentials = slices.Delete(next.Credentials, i, i+1)
	}
	for _, add := range r.Add {
		add.CreatedMillis = uint64(time.Now().UnixMilli())
		next.Credentials = append(next.Credentials, add)
	}
	for _, rule := range r.Revoke {
		if !slices.Contains(next.Rules, rule) {
			return nil, protocol.Errorf(protocol.CodeNotFound, "%s has no such rule", r.Identity)
		}
	}
	next.Rules = slices.DeleteFunc(slices.Clone(next.Rules), func(rule wire.Rule) bool { return slices.Contains(r.Revoke, rule) })
	next.Rules = append(next.Rules, r.Grant...)
	if !r.DryRun {
		c.access.identities[r.Identity] = &next
	}
	return &wire.AccessChanged{On: c.access.on, Identity: next}, nil
}

// clients lists those of a node, one at a time.
func (n *node) clients(after uint64) *wire.Clients {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := slices.SortedFunc(maps.Keys(n.open), func(a, b *session) int { return strings.Compare(a.name, b.name) })
	out := &wire.Clients{}
	for i, s := range all {
		switch number := uint64(i + 1); {
		case number <= after:
		case len(out.Clients) == 1:
			out.More = true
		default:
			out.Clients = append(out.Clients, wire.ConnectedClient{
				Number: number, Name: s.name, Identity: Me, Credential: "token t", Address: s.qc.RemoteAddr().String(), SinceMillis: 1,
			})
		}
	}
	return out
}
