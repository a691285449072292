package native

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/broker/internal/access"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// accessPageBytes bounds the identities of one answer, clientsPage its clients.
	accessPageBytes = 1 << 20
	clientsPage     = 10_000
)

// identities lists those that the client may know of: all, those that it may change, or itself.
func (c *conn) identities(r *wire.Access) *wire.AccessList {
	t, who := c.srv.book.Table(), c.who.Load()
	out := &wire.AccessList{On: t.On, Strict: t.Strict}
	size := 0
	for _, rec := range t.After(r.After) {
		if r.Identity != "" && rec.Name != r.Identity || !who.Rights.Knows(rec.Name) && !who.Is(rec.Name) {
			continue
		}
		if size += len(rec.Encoded); size > accessPageBytes && len(out.Identities) > 0 {
			out.More = true
			break
		}
		id := rec.Identity
		id.Credentials = slices.Clone(id.Credentials)
		for i := range id.Credentials {
			id.Credentials[i].Hash = nil
		}
		out.Identities = append(out.Identities, id)
	}
	return out
}

// changeAccess changes an identity, or turns access control on or off.
func (c *conn) changeAccess(ctx context.Context, r *wire.ChangeAccess) (*wire.AccessChanged, error) {
	if r.Identity == "" && r.Strict != nil {
		return c.setStrict(ctx, r)
	}
	if r.Identity == "" {
		return c.switchAccess(ctx, r)
	}
	var made *wire.Identity
	change := func() (next *wire.Identity, err error) {
		next, err = c.srv.book.Table().Change(c.who.Load(), r, uint64(c.srv.cfg.Now().UnixMilli()))
		made = next
		return next, err
	}
	var err error
	if r.DryRun {
		_, err = change()
	} else {
		err = c.srv.cfg.Meta.ChangeIdentity(ctx, r.Identity, change)
	}
	if err != nil {
		return nil, err
	}
	out := &wire.AccessChanged{On: c.srv.book.Table().On}
	if made != nil {
		out.Identity = *made
		out.Identity.Credentials = slices.Clone(made.Credentials)
		for i := range out.Identity.Credentials {
			out.Identity.Credentials[i].Hash = nil
		}
	}
	return out, nil
}

// switchAccess refuses to lock out the one who asks.
func (c *conn) switchAccess(ctx context.Context, r *wire.ChangeAccess) (*wire.AccessChanged, error) {
	if r.Switch == nil {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "the change is empty")
	}
	if err := c.onCluster(protocol.RoleAdminister); err != nil {
		return nil, err
	}
	who := c.who.Load()
	if may, why := c.srv.table().Explain(who.Principal(), protocol.RoleAdminister, "", ""); *r.Switch && !may || who.Identity == access.Anybody {
		return nil, protocol.Errorf(protocol.CodeForbidden, "this would lock you out, since you are %s (%s): connect as an identity that may administer the "+
			"cluster, for example with the context.json that each broker leaves in its data directory", who.Identity, why)
	}
	if !r.DryRun {
		if err := c.srv.cfg.Meta.SwitchAccess(ctx, *r.Switch); err != nil {
			return nil, err
		}
	}
	return &wire.AccessChanged{On: *r.Switch}, nil
}

// setStrict turns strict mode on or off.
func (c *conn) setStrict(ctx context.Context, r *wire.ChangeAccess) (*wire.AccessChanged, error) {
	if r.Switch != nil {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "change access control and strict mode in separate requests")
	}
	if err := c.onCluster(protocol.RoleAdminister); err != nil {
		return nil, err
	}
	if !r.DryRun {
		if *r.Strict {
			for _, confirm := range c.srv.book.Table().UnrecordedGrants() {
				if _, err := c.changeAccess(ctx, &confirm); err != nil {
					return nil, err
				}
			}
		}
		if err := c.srv.cfg.Meta.SetStrict(ctx, *r.Strict); err != nil {
			return nil, err
		}
	}
	return &wire.AccessChanged{On: c.srv.book.Table().On}, nil
}

// explain answers for the client itself, or for somebody whom it may know of.
func (c *conn) explain(r *wire.ExplainAccess) (*wire.AccessExplained, error) {
	who := c.who.Load()
	name := cmp.Or(r.Identity, who.Identity)
	switch {
	case !r.Role.Known():
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "%s is not known", r.Role)
	case strings.Contains(r.Identity, ","): // Explain would take it for a list, of which only the first name is checked below
		return nil, protocol.Errorf(protocol.CodeInvalidName, "%.64q is not a valid identity name", r.Identity)
	case r.Role.OnCluster() != (r.Topic == ""):
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "publish, consume and manage need a topic; observe and administer take none")
	case !who.Is(name) && !who.Rights.Knows(name):
		return nil, protocol.Errorf(protocol.CodeForbidden, "%s may not ask what others may do", who.Identity)
	}
	t := c.srv.table()
	allowed, reason := t.Explain(cmp.Or(r.Identity, who.Principal()), r.Role, r.Topic, r.Subscription)
	if t.On && !allowed && r.Identity == "" && r.Topic != "" { // a program that does not find its topic asks this, and the answer is its refusal
		c.audit(r.Role.String(), describeTopic(r.Topic, r.Subscription), protocol.Errorf(protocol.CodeForbidden, "%s", reason))
	}
	return &wire.AccessExplained{Identity: name, Allowed: allowed, Reason: reason, On: t.On}, nil
}

// clients lists who is connected to this broker itself.
func (c *conn) clients(r *wire.ListClients) *wire.Clients {
	all := slices.DeleteFunc(c.srv.all(), func(c *conn) bool { return c.relayed || c.number <= r.After || c.who.Load() == nil })
	slices.SortFunc(all, func(a, b *conn) int { return cmp.Compare(a.number, b.number) })
	t := c.srv.table()
	out := &wire.Clients{More: len(all) > clientsPage}
	for _, o := range all[:min(len(all), clientsPage)] {
		who := o.who.Load()
		client := wire.ConnectedClient{
			Number: o.number, Name: o.client, Credential: who.Credential, Address: o.tc.RemoteAddr().String(),
			SinceMillis: uint64(max(1, time.Since(o.since).Milliseconds())),
		}
		if who.Identity != access.Anybody {
			client.Identity = who.Identity
		}
		client.Producing, client.Consuming = o.open()
		if !t.On {
			client.CutOff = o.cutOff(t)
		}
		out.Clients = append(out.Clients, client)
	}
	return out
}

// Expiring calls f for each client that is connected here by a credential that ends.
func (s *Server) Expiring(f func(credential string, ends time.Time)) {
	for _, c := range s.all() {
		if who := c.who.Load(); who != nil && !c.relayed && !who.Expires.IsZero() {
			f(who.Credential+" of "+who.Identity, who.Expires)
		}
	}
}

// cutOff returns why the client would be cut off from what it does if access control were on, "" if it would not.
func (c *conn) cutOff(t *access.Table) (why string) {
	name := c.who.Load().Principal()
	if name == access.Anybody {
		name = protocol.Anonymous
	}
	rights := t.Rights(name)
	switch {
	case name == protocol.Anonymous && c.proof.HasToken():
		return "its token is not valid here"
	case rights == nil:
		return "no identity"
	}
	c.usesMu.Lock()
	defer c.usesMu.Unlock()
	for u := range c.uses {
		if text := fmt.Sprintf("%s may not %s %s", name, u.role, u.topic); !rights.May(u.role, u.topic, u.subscription) && (why == "" || text < why) {
			why = text
		}
	}
	return why
}

// open counts the streams by which the client publishes and consumes.
func (c *conn) open() (producing, consuming uint32) {
	c.usesMu.Lock()
	defer c.usesMu.Unlock()
	for u, n := range c.uses {
		switch {
		case u.letters:
		case u.role == protocol.RolePublish:
			producing += uint32(n)
		default:
			consuming += uint32(n)
		}
	}
	return producing, consuming
}
