package protocol

import (
	"fmt"
	"strings"
)

// Role is a set of permissions that a rule grants to an identity.
type Role uint8

// The roles. The first three apply to topics, and the next two to the whole cluster.
const (
	RolePublish    Role = 1 // append to the topics
	RoleConsume    Role = 2 // read the topics, and use and change the subscriptions named in the rule
	RoleManage     Role = 3 // publish, consume, create, change and delete the topics, and grant these rights
	RoleObserve    Role = 4 // see all topics, subscriptions, brokers and clients, but no records
	RoleAdminister Role = 5 // do everything
	// RoleKafkaACL allows what one of Kafka's ACLs does, from cluster level 9 on. In place of topics, its rule has the text
	// OPERATION:RESOURCE:NAMES, as in "read:group:billing-*". Only administrators can grant it.
	RoleKafkaACL Role = 6
)

var roleNames = [...]string{
	RolePublish: "publish", RoleConsume: "consume", RoleManage: "manage", RoleObserve: "observe", RoleAdminister: "administer", RoleKafkaACL: "kafka-acl",
}

// String returns the role's stable name.
func (r Role) String() string {
	if r.Known() {
		return roleNames[r]
	}
	return fmt.Sprintf("role(%d)", uint8(r))
}

// Known reports whether this version knows the role.
func (r Role) Known() bool { return r >= RolePublish && r <= RoleKafkaACL }

// OnCluster reports whether the role applies to the whole cluster rather than to topics.
func (r Role) OnCluster() bool { return r >= RoleObserve && r != RoleKafkaACL }

// ParseRole returns the role with the given name.
func ParseRole(name string) (Role, error) {
	for r := RolePublish; r.Known(); r++ {
		if roleNames[r] == name {
			return r, nil
		}
	}
	return 0, fmt.Errorf("%q is not a role: the roles are %s", name, strings.Join(roleNames[RolePublish:], ", "))
}

// Proof is the kind of credential with which a client authenticates.
type Proof uint8

// The kinds of credentials.
const (
	ProofToken       Proof = 1 // a token, whose SHA-256 hash the cluster stores
	ProofCertificate Proof = 2 // a client certificate, matched by URI, DNS name, e-mail address or common name
	ProofClaim       Proof = 3 // a token from an OIDC identity provider, matched by a claim
	ProofPassword    Proof = 4 // a password, whose salted hash the cluster stores
)

var proofNames = [...]string{ProofToken: "token", ProofCertificate: "certificate", ProofClaim: "claim", ProofPassword: "password"}

// String returns the proof's stable name.
func (p Proof) String() string {
	if p >= ProofToken && p <= ProofPassword {
		return proofNames[p]
	}
	return fmt.Sprintf("proof(%d)", uint8(p))
}

// Anonymous is the identity of clients that present no credentials. It exists only if an administrator creates it.
const Anonymous = "anonymous"

// Receipts is the identity under which brokers send the receipts that publishers request. An administrator creates it
// and allows it to publish to the topics that may receive receipts.
const Receipts = "receipts"

// IdentityPlaceholder, in the prefix or pattern of a rule, stands for the name of the identity that has the rule.
const IdentityPlaceholder = "{identity}"

// SubjectPlaceholder lets one identity stand for a fleet of clients. In the name of a certificate or in a token's claim sub,
// it matches any valid subject. In the prefix or pattern of a rule, it stands for the subject that the client has proved.
const SubjectPlaceholder = "{subject}"

// SubjectSeparator joins an identity and a subject in the name of one member of a fleet, as in "meters:m17".
const SubjectSeparator = ":"

// ValidSubject reports whether s can be a subject: a valid name without dots, so that it is one label of a DNS name.
func ValidSubject(s string) bool { return ValidName(s) && !strings.Contains(s, ".") }

// MaxRulePrefixBytes bounds the key prefix, key pattern or reply prefix of a rule.
const MaxRulePrefixBytes = 512

// The keys that hold an object begin with one of these prefixes and the object's name. A right on a key prefix covers
// the objects whose names begin with it.
const (
	ObjectKeyPrefix = "$object/"
	ChunkKeyPrefix  = "$chunk/"
)

// ValidPattern reports whether s is a valid topic or subscription pattern for a rule: a name, a prefix followed by an
// asterisk, or a lone asterisk, which matches everything.
func ValidPattern(s string) bool {
	begin, open := strings.CutSuffix(s, "*")
	return ValidName(begin) || open && (begin == "" || begin == "." || begin == "..")
}

// MatchesPattern reports whether a valid pattern matches the name of a topic or subscription.
func MatchesPattern(pattern, name string) bool {
	if begin, open := strings.CutSuffix(pattern, "*"); open {
		return strings.HasPrefix(name, begin)
	}
	return pattern == name
}
