package wire

import (
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/internal/mpack"
)

// Identity is somebody who uses the cluster, and what they may do once access control is on.
type Identity struct {
	Name        string
	Owner       string // identity of the tenant that it counts to, whose quota it shares; "": it is its own
	Suspended   bool   // it may do nothing, and is let in nowhere
	Credentials []Credential
	Rules       []Rule
	Quota       Quota

	// The cluster sets the following from level 8 on. They are encoded only if one is set, so that earlier levels keep their bytes.

	ID            uint64        // random; tells it from an earlier identity of the same name
	Creator       IdentityRef   // the tenant's identity that created it
	Grantors      []IdentityRef // who granted each of Rules; "$operators": an administrator
	SuspendedBy   string        // "$operators": an administrator
	ExpiresMillis uint64        // while it has no credentials: when those that it had would have expired; 0: never
}

// IdentityRef names an identity, and no later one of the same name.
type IdentityRef struct {
	Name string // "": not recorded
	ID   uint64
}

// Credential is one way to show that one is an identity.
type Credential struct {
	Name          string // for people, unique in the identity
	Proof         protocol.Proof
	Hash          []byte // of a token: its SHA-256
	Match         string // of a certificate or claim: what it must say
	CreatedMillis uint64 // Unix time
	ExpiresMillis uint64 // Unix time; 0: never

	Issuers []IdentityRef // the tenants' identities on which it depends; set by the cluster, and encoded only if there are any
}

// Rule lets an identity do something.
type Rule struct {
	Role         protocol.Role
	Topics       string // a name, or the beginning of names with a star; "" for roles on the cluster
	Subscription string // the same for subscriptions, with RoleConsume alone; "": all
}

// Quota bounds an identity together with those that it owns. 0: no bound.
type Quota struct {
	BytesPerSecond   uint64 // on each broker, published and consumed each for itself
	RecordsPerSecond uint64 // published on each broker
	Connections      uint32 // on each broker
	Partitions       uint32 // of all topics that it manages
	StoredBytes      uint64 // of all topics that it manages, on each replica: the sum of what retention leaves
}

// QuotaChange sets the bounds of a Quota that it names.
type QuotaChange struct {
	BytesPerSecond   *uint64
	RecordsPerSecond *uint64
	Connections      *uint32
	Partitions       *uint32
	StoredBytes      *uint64
}

// Of returns q with the bounds that are set; nil changes nothing.
func (m *QuotaChange) Of(q Quota) Quota {
	if m != nil {
		setTo(&q.BytesPerSecond, m.BytesPerSecond)
		setTo(&q.RecordsPerSecond, m.RecordsPerSecond)
		setTo(&q.Connections, m.Connections)
		setTo(&q.Partitions, m.Partitions)
		setTo(&q.StoredBytes, m.StoredBytes)
	}
	return q
}

func setTo[T any](field, value *T) {
	if value != nil {
		*field = *value
	}
}

// Access asks for identities, in order.
type Access struct {
	Identity string // this one alone; "": all
	After    string // names after it; "": from the first one on
}

// AccessList answers Access. Hashes of tokens are left out.
type AccessList struct {
	On         bool // access control is on: who has no right is refused
	Identities []Identity
	More       bool // ask for those after the last one
	Strict     bool // strict mode is on
}

// ChangeAccess changes one identity, or turns access control on or off.
type ChangeAccess struct {
	Identity string // "": only Switch or Strict counts
	Create   bool   // there must be none of this name yet; else there must be one
	Delete   bool
	Suspend  *bool
	Quota    *QuotaChange
	Add      []Credential
	Drop     []string // names of credentials
	Grant    []Rule
	Revoke   []Rule
	Switch   *bool // access control on or off
	DryRun   bool  // only say what would be
	Strict   *bool // strict mode on or off
}

// AccessChanged answers ChangeAccess.
type AccessChanged struct {
	On       bool
	Identity Identity // as it is now
}

// ExplainAccess asks whether an identity may do something, and why.
type ExplainAccess struct {
	Identity     string // "": the one that asks
	Role         protocol.Role
	Topic        string
	Subscription string
}

// AccessExplained answers ExplainAccess.
type AccessExplained struct {
	Identity string
	Allowed  bool   // by its rules
	Reason   string // a sentence
	On       bool   // access control is on: what is not allowed is refused
}

// ListClients asks the addressed broker who is connected to it.
type ListClients struct {
	After uint64 // number of the last one that is known
}

// Clients answers ListClients, the oldest connection first.
type Clients struct {
	Clients []ConnectedClient
	More    bool // ask for those after the last one
}

// ConnectedClient is a client that is connected to the addressed broker.
type ConnectedClient struct {
	Number      uint64 // of the connection, on this broker
	Name        string // as the client says
	Identity    string // "": it has shown nothing that the cluster knows
	Credential  string // by which it was let in
	Address     string
	SinceMillis uint64 // since it connected
	Producing   uint32 // open streams
	Consuming   uint32 // open streams
	CutOff      string // while access control is off: why that would end the connection, or one of these streams; "": it would not
}

func (m *Identity) fields(c *mpack.Codec) {
	c.String(&m.Name)
	c.String(&m.Owner)
	c.Bool(&m.Suspended)
	mpack.Slice(c, &m.Credentials, unlimited, nested)
	mpack.Slice(c, &m.Rules, unlimited, nested)
	c.Message(m.Quota.fields)
	if c.Reading() || m.ID != 0 || m.Creator != (IdentityRef{}) || len(m.Grantors) > 0 || m.SuspendedBy != "" || m.ExpiresMillis != 0 {
		mpack.Uint(c, &m.ID)
		c.Message(m.Creator.fields)
		mpack.Slice(c, &m.Grantors, unlimited, nested)
		c.String(&m.SuspendedBy)
		mpack.Uint(c, &m.ExpiresMillis)
	}
}

func (m *IdentityRef) fields(c *mpack.Codec) {
	c.String(&m.Name)
	mpack.Uint(c, &m.ID)
}

// Append appends the encoded identity to dst, as the cluster keeps it.
func (m *Identity) Append(dst []byte) []byte { return encode(dst, m.fields) }

// Decode replaces m by the identity in b.
func (m *Identity) Decode(b []byte) error {
	*m = Identity{}
	return decode("Identity", b, m.fields)
}

func (m *Credential) fields(c *mpack.Codec) {
	c.String(&m.Name)
	mpack.Uint(c, &m.Proof)
	c.Bytes(&m.Hash)
	c.String(&m.Match)
	mpack.Uint(c, &m.CreatedMillis)
	mpack.Uint(c, &m.ExpiresMillis)
	if c.Reading() || len(m.Issuers) > 0 {
		mpack.Slice(c, &m.Issuers, unlimited, nested)
	}
}

func (m *Rule) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Role)
	c.String(&m.Topics)
	c.String(&m.Subscription)
}

func (m *Quota) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.BytesPerSecond)
	mpack.Uint(c, &m.RecordsPerSecond)
	mpack.Uint(c, &m.Connections)
	mpack.Uint(c, &m.Partitions)
	mpack.Uint(c, &m.StoredBytes)
}

func (m *QuotaChange) fields(c *mpack.Codec) {
	mpack.Optional(c, &m.BytesPerSecond, mpack.Uint)
	mpack.Optional(c, &m.RecordsPerSecond, mpack.Uint)
	mpack.Optional(c, &m.Connections, mpack.Uint)
	mpack.Optional(c, &m.Partitions, mpack.Uint)
	mpack.Optional(c, &m.StoredBytes, mpack.Uint)
}

func (m *Access) fields(c *mpack.Codec) {
	c.String(&m.Identity)
	c.String(&m.After)
}

func (m *AccessList) fields(c *mpack.Codec) {
	c.Bool(&m.On)
	mpack.Slice(c, &m.Identities, unlimited, nested)
	c.Bool(&m.More)
	c.Bool(&m.Strict)
}

// The switches of ChangeAccess are numbers on the wire: 0 nothing, 1 off, 2 on.
func onOff(c *mpack.Codec, on **bool) {
	var n uint8
	switch {
	case *on == nil:
	case **on:
		n = 2
	default:
		n = 1
	}
	mpack.Uint(c, &n)
	if c.Reading() && n != 0 {
		*on = new(n == 2)
	}
}

func (m *ChangeAccess) fields(c *mpack.Codec) {
	c.String(&m.Identity)
	c.Bool(&m.Create)
	c.Bool(&m.Delete)
	onOff(c, &m.Suspend)
	mpack.Optional(c, &m.Quota, nested)
	mpack.Slice(c, &m.Add, unlimited, nested)
	mpack.Slice(c, &m.Drop, unlimited, (*mpack.Codec).String)
	mpack.Slice(c, &m.Grant, unlimited, nested)
	mpack.Slice(c, &m.Revoke, unlimited, nested)
	onOff(c, &m.Switch)
	c.Bool(&m.DryRun)
	onOff(c, &m.Strict)
}

func (m *AccessChanged) fields(c *mpack.Codec) {
	c.Bool(&m.On)
	c.Message(m.Identity.fields)
}

func (m *ExplainAccess) fields(c *mpack.Codec) {
	c.String(&m.Identity)
	mpack.Uint(c, &m.Role)
	c.String(&m.Topic)
	c.String(&m.Subscription)
}

func (m *AccessExplained) fields(c *mpack.Codec) {
	c.String(&m.Identity)
	c.Bool(&m.Allowed)
	c.String(&m.Reason)
	c.Bool(&m.On)
}

func (m *ListClients) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.After)
}

func (m *Clients) fields(c *mpack.Codec) {
	mpack.Slice(c, &m.Clients, unlimited, nested)
	c.Bool(&m.More)
}

func (m *ConnectedClient) fields(c *mpack.Codec) {
	mpack.Uint(c, &m.Number)
	c.String(&m.Name)
	c.String(&m.Identity)
	c.String(&m.Credential)
	c.String(&m.Address)
	mpack.Uint(c, &m.SinceMillis)
	mpack.Uint(c, &m.Producing)
	mpack.Uint(c, &m.Consuming)
	c.String(&m.CutOff)
}
