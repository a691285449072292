package client

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/internal/textfile"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Access is who may do what in the cluster.
type Access struct {
	On         bool       // access control is on: what no rule allows is refused
	Identities []Identity // by name; those that the client may know of
	Strict     bool       // strict mode is on, see Admin.SetStrict
}

// Identity is somebody who uses the cluster, and what they may do once access control is on.
type Identity struct {
	Name        string
	Owner       string // identity of the tenant that it belongs to, whose quota it shares; empty: it has its own
	Suspended   bool   // it is not let in
	Credentials []Credential
	Rules       []Rule
	Quota       Quota
}

// Credential is one way to show that one is an identity.
type Credential struct {
	Name    string // for people, unique in the identity
	Proof   protocol.Proof
	Match   string    // name in the certificate, or the claim; empty for a token, which the cluster does not know itself
	Created time.Time // set by the cluster
	Expires time.Time // zero: never
}

// Rule lets an identity do something. Topics and Subscription are a name, or the beginning of names with a star.
type Rule struct {
	Role         protocol.Role
	Topics       string // empty for roles on the whole cluster
	Subscription string // only with protocol.RoleConsume; empty: all
}

// Quota limits an identity together with those that belong to it. 0: no limit.
type Quota struct {
	BytesPerSecond   uint64 // on each broker, for publishing and for consuming
	RecordsPerSecond uint64 // published on each broker
	Connections      uint32 // to each broker
	Partitions       uint32 // of all topics that it manages
	StoredBytes      uint64 // on each replica, of all topics that it manages, as far as retention lets them grow
}

// QuotaChange sets limits of a Quota. Those that are nil stay; 0: no limit.
type QuotaChange struct {
	BytesPerSecond   *uint64
	RecordsPerSecond *uint64
	Connections      *uint32
	Partitions       *uint32
	StoredBytes      *uint64
}

// IdentityChange changes an identity. Fields that are nil or empty leave it as it is.
type IdentityChange struct {
	Create    bool // the identity is made with this change; if there is one of its name, the error is ErrInUse
	Suspended *bool
	Quota     *QuotaChange
	Add       []Credential // certificates and claims; tokens are added by AddToken
	Drop      []string     // names of credentials
	Grant     []Rule       // those that it has already change nothing
	Revoke    []Rule       // exactly as they were granted
}

// TokenSpec describes a token to add to an identity.
type TokenSpec struct {
	Name    string    // of the credential
	Expires time.Time // zero: never
	// Token is one that applications have already. It may be the text of a token file, see WithTokenFile. Empty: a new one is made.
	Token []byte
}

// AccessAnswer says whether an identity may do something.
type AccessAnswer struct {
	Identity string // that was asked about
	Allowed  bool   // by its rules, whether access control is on or off
	Reason   string // a sentence
	On       bool   // access control is on
}

// BrokerClients are the clients that are connected to one broker.
type BrokerClients struct {
	Broker  protocol.BrokerID
	Err     error             // it did not answer, or not with all of them
	Clients []ConnectedClient // the oldest connection first
}

// ConnectedClient is one connection of a client. A client may have several, to different brokers.
type ConnectedClient struct {
	Name       string        // as the client says, see WithName
	Identity   string        // empty: it has shown nothing that the cluster knows
	Credential string        // by which it was let in
	Address    string        // host and port
	Connected  time.Duration // for how long
	Producing  int           // partitions that it publishes to
	Consuming  int           // partitions or subscriptions that it reads
	CutOff     string        // while access control is off: why turning it on would end what the client does; empty: it would not
}

// Access lists the identities that the client may know of: all if it administers or observes the cluster, else those that it may change, and
// itself.
func (a *Admin) Access(ctx context.Context) (*Access, error) {
	out := &Access{}
	for after := ""; ; after = out.Identities[len(out.Identities)-1].Name {
		page, err := a.identities(ctx, &wire.Access{After: after})
		if err != nil {
			return nil, fmt.Errorf("trunkline: list identities: %w", err)
		}
		out.On, out.Strict = page.On, page.Strict
		for i := range page.Identities {
			out.Identities = append(out.Identities, identityOf(&page.Identities[i]))
		}
		if !page.More || len(page.Identities) == 0 {
			return out, nil
		}
	}
}

// Identity returns one identity. If there is none, or the client may not know of it, the error is ErrNotFound.
func (a *Admin) Identity(ctx context.Context, name string) (*Identity, error) {
	id, err := a.identity(ctx, name)
	if err == nil && id == nil {
		err = protocol.Errorf(protocol.CodeNotFound, "there is no identity %s", name)
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: identity %q: %w", name, err)
	}
	return new(identityOf(id)), nil
}

// identity returns nil if there is none.
func (a *Admin) identity(ctx context.Context, name string) (*wire.Identity, error) {
	page, err := a.identities(ctx, &wire.Access{Identity: name})
	if err != nil || len(page.Identities) == 0 {
		return nil, err
	}
	return &page.Identities[0], nil
}

func (a *Admin) identities(ctx context.Context, r *wire.Access) (*wire.AccessList, error) {
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{Access: r})
	if err == nil && resp.Access == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return nil, a.c.closedOr(err)
	}
	return resp.Access, nil
}

// CreateIdentity creates an identity, which may do nothing yet and has no credentials. If there is one of that name, the error is ErrInUse.
func (a *Admin) CreateIdentity(ctx context.Context, name string) (*Identity, error) {
	return a.changeIdentity(ctx, "create", &wire.ChangeAccess{Identity: name, Create: true})
}

// DeleteIdentity deletes an identity, and ends its connections.
func (a *Admin) DeleteIdentity(ctx context.Context, name string) error {
	_, err := a.changeIdentity(ctx, "delete", &wire.ChangeAccess{Identity: name, Delete: true})
	return err
}

// ChangeIdentity changes an identity and returns it. Either everything is changed or, with an error, nothing. It takes effect within a second,
// also on open connections.
func (a *Admin) ChangeIdentity(ctx context.Context, name string, change IdentityChange) (*Identity, error) {
	req := &wire.ChangeAccess{Identity: name, Create: change.Create, Suspend: change.Suspended, Drop: change.Drop}
	if change.Quota != nil {
		req.Quota = new(wire.QuotaChange(*change.Quota))
	}
	for _, c := range change.Add {
		if c.Proof == protocol.ProofToken {
			return nil, fmt.Errorf("trunkline: change identity %q: add tokens by AddToken", name)
		}
		req.Add = append(req.Add, wire.Credential{Name: c.Name, Proof: c.Proof, Match: c.Match, ExpiresMillis: unixMillis(c.Expires)})
	}
	for _, r := range change.Grant {
		req.Grant = append(req.Grant, wire.Rule(r))
	}
	for _, r := range change.Revoke {
		req.Revoke = append(req.Revoke, wire.Rule(r))
	}
	return a.changeIdentity(ctx, "change", req)
}

// AddToken gives an identity a token and returns it. The cluster keeps only its SHA-256: nobody can ask for the token again.
func (a *Admin) AddToken(ctx context.Context, identity string, spec TokenSpec) (string, error) {
	token := spec.Token
	if len(token) == 0 {
		var secret [32]byte
		_, _ = rand.Read(secret[:]) // never fails: crypto/rand
		token = []byte("tl_" + base64.RawURLEncoding.EncodeToString(secret[:]))
	}
	token, err := parseToken([][]byte{textfile.UTF8(token)})
	if err != nil {
		return "", fmt.Errorf("trunkline: add a token to identity %q: the token: %w", identity, err)
	}
	hash := sha256.Sum256(token)
	_, err = a.changeIdentity(ctx, "add a token to", &wire.ChangeAccess{Identity: identity, Add: []wire.Credential{{
		Name: spec.Name, Proof: protocol.ProofToken, Hash: hash[:], ExpiresMillis: unixMillis(spec.Expires),
	}}})
	if err != nil {
		return "", err
	}
	return string(token), nil
}

// changeIdentity returns the identity as it is afterwards.
func (a *Admin) changeIdentity(ctx context.Context, what string, c *wire.ChangeAccess) (*Identity, error) {
	if !protocol.ValidName(c.Identity) { // an empty name would mean access control itself
		return nil, fmt.Errorf("trunkline: %s identity: %w", what, invalidName("identity", c.Identity))
	}
	resp, unknown, err := a.c.cluster.Do(ctx, &wire.Request{ChangeAccess: c})
	if unknown && (errors.Is(err, ErrInUse) || errors.Is(err, ErrNotFound)) { // perhaps an earlier attempt has made the change, and its answer was lost
		if now, lost := a.identity(ctx, c.Identity); lost == nil && isApplied(c, now) {
			return new(identityOf(now)), nil
		}
	}
	if err == nil && resp.ChangeAccess == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: %s identity %q: %w", what, c.Identity, a.c.closedOr(err))
	}
	return new(identityOf(&resp.ChangeAccess.Identity)), nil
}

// isApplied reports whether an identity, nil if there is none, is as a change leaves it.
func isApplied(c *wire.ChangeAccess, now *wire.Identity) bool {
	if now == nil || c.Delete {
		return now == nil && c.Delete
	}
	named := func(all []wire.Credential, name string) bool {
		return slices.ContainsFunc(all, func(c wire.Credential) bool { return c.Name == name })
	}
	for _, name := range c.Drop {
		if named(now.Credentials, name) && !named(c.Add, name) {
			return false
		}
	}
	for _, add := range c.Add {
		if !named(now.Credentials, add.Name) {
			return false
		}
	}
	for _, r := range c.Revoke {
		if slices.Contains(now.Rules, r) && !slices.Contains(c.Grant, r) {
			return false
		}
	}
	for _, r := range c.Grant {
		if !slices.Contains(now.Rules, r) {
			return false
		}
	}
	return (!c.Create || len(now.Credentials) == len(c.Add) && len(now.Rules) == len(c.Grant)) &&
		(c.Suspend == nil || *c.Suspend == now.Suspended) && c.Quota.Of(now.Quota) == now.Quota
}

// SwitchAccess turns access control on or off. It is refused with ErrForbidden if that would lock out the client itself. With dryRun it only
// says whether it would be.
func (a *Admin) SwitchAccess(ctx context.Context, on, dryRun bool) error {
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{ChangeAccess: &wire.ChangeAccess{Switch: &on, DryRun: dryRun}})
	if err == nil && resp.ChangeAccess == nil {
		err = errEmptyResponse
	}
	if err != nil {
		what := map[bool]string{true: "on", false: "off"}[on]
		return fmt.Errorf("trunkline: turn access control %s: %w", what, a.c.closedOr(err))
	}
	return nil
}

// SetStrict turns strict mode on or off. Strict mode enables the checks of access control that could break a cluster founded by an earlier
// release; docs/security.md lists them. New clusters start with it. The error is ErrUnsupported until an upgraded cluster is finalised.
func (a *Admin) SetStrict(ctx context.Context, on bool) error {
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{ChangeAccess: &wire.ChangeAccess{Strict: &on}})
	switch {
	case errors.Is(err, &protocol.Error{Code: protocol.CodeInvalidRequest}): // an older broker skips the field and finds the request empty
		err = protocol.Errorf(protocol.CodeUnsupported, "the broker's release has no strict mode: upgrade all brokers")
	case err == nil && resp.ChangeAccess == nil:
		err = errEmptyResponse
	}
	if err != nil {
		return fmt.Errorf("trunkline: set strict mode: %w", a.c.closedOr(err))
	}
	return nil
}

// ExplainAccess says whether an identity may do what a rule names, and why. Topics and Subscription of the rule are names here, without stars. An
// empty identity is the client's own.
func (a *Admin) ExplainAccess(ctx context.Context, identity string, may Rule) (*AccessAnswer, error) {
	resp, _, err := a.c.cluster.Do(ctx, &wire.Request{ExplainAccess: &wire.ExplainAccess{
		Identity: identity, Role: may.Role, Topic: may.Topics, Subscription: may.Subscription,
	}})
	if err == nil && resp.ExplainAccess == nil {
		err = errEmptyResponse
	}
	if err != nil {
		return nil, fmt.Errorf("trunkline: explain access: %w", a.c.closedOr(err))
	}
	return new(AccessAnswer(*resp.ExplainAccess)), nil
}

// ConnectedClients asks every broker who is connected to it. Brokers that do not answer within two seconds are listed with the error.
func (a *Admin) ConnectedClients(ctx context.Context) ([]BrokerClients, error) {
	brokers := a.brokers()
	out := make([]BrokerClients, len(brokers))
	var asked sync.WaitGroup
	for i, b := range brokers {
		asked.Go(func() {
			out[i].Broker = b
			out[i].Clients, out[i].Err = a.clientsOf(ctx, b)
		})
	}
	asked.Wait()
	if ctx.Err() != nil {
		return nil, fmt.Errorf("trunkline: list clients: %w", contextErr(ctx))
	}
	for _, b := range out {
		if errors.Is(b.Err, ErrForbidden) {
			return nil, fmt.Errorf("trunkline: list clients: %w", b.Err)
		}
	}
	return out, nil
}

func (a *Admin) clientsOf(ctx context.Context, broker protocol.BrokerID) ([]ConnectedClient, error) {
	var out []ConnectedClient
	for after := uint64(0); ; {
		ans := a.broadcast(ctx, []protocol.BrokerID{broker}, &wire.Request{ListClients: &wire.ListClients{After: after}})[broker]
		if ans.err == nil && ans.resp.ListClients == nil {
			ans.err = errEmptyResponse
		}
		if ans.err != nil {
			return out, a.c.closedOr(ans.err)
		}
		for _, c := range ans.resp.ListClients.Clients {
			out, after = append(out, ConnectedClient{
				Name: c.Name, Identity: c.Identity, Credential: c.Credential, Address: c.Address,
				Connected: time.Duration(c.SinceMillis) * time.Millisecond, Producing: int(c.Producing), Consuming: int(c.Consuming),
				CutOff: c.CutOff,
			}), c.Number
		}
		if !ans.resp.ListClients.More || len(ans.resp.ListClients.Clients) == 0 {
			return out, nil
		}
	}
}

func identityOf(w *wire.Identity) Identity {
	out := Identity{Name: w.Name, Owner: w.Owner, Suspended: w.Suspended, Quota: Quota(w.Quota)}
	for _, c := range w.Credentials {
		out.Credentials = append(out.Credentials, Credential{
			Name: c.Name, Proof: c.Proof, Match: c.Match, Created: timeOf(c.CreatedMillis), Expires: timeOf(c.ExpiresMillis),
		})
	}
	for _, r := range w.Rules {
		out.Rules = append(out.Rules, Rule(r))
	}
	return out
}

// unixMillis is 0 for the zero time, and never for another one: a credential that ended long ago is not one that never ends.
func unixMillis(t time.Time) uint64 {
	if t.IsZero() {
		return 0
	}
	return uint64(max(1, t.UnixMilli()))
}

func timeOf(unixMillis uint64) time.Time {
	if unixMillis == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(min(unixMillis, 1<<53)))
}
