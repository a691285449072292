package protocol

import (
	"fmt"
	"strings"
)

// Role is what an identity may do with what a rule names.
type Role uint8

// The roles. The first three are on topics, the last two on the whole cluster.
const (
	RolePublish    Role = 1 // append to the topics
	RoleConsume    Role = 2 // read the topics, and use and change the subscriptions that the rule names
	RoleManage     Role = 3 // publish, consume, create, change and delete the topics, and let others do so
	RoleObserve    Role = 4 // see all topics, subscriptions, brokers and clients, but no record
	RoleAdminister Role = 5 // everything
)

var roleNames = [...]string{RolePublish: "publish", RoleConsume: "consume", RoleManage: "manage", RoleObserve: "observe", RoleAdminister: "administer"}

// String returns the role's stable name.
func (r Role) String() string {
	if r.Known() {
		return roleNames[r]
	}
	return fmt.Sprintf("role(%d)", uint8(r))
}

// Known reports whether this version knows the role.
func (r Role) Known() bool { return r >= RolePublish && r <= RoleAdminister }

// OnCluster reports whether the role is on the whole cluster rather than on topics.
func (r Role) OnCluster() bool { return r >= RoleObserve }

// ParseRole returns the role with a name.
func ParseRole(name string) (Role, error) {
	for r := RolePublish; r.Known(); r++ {
		if roleNames[r] == name {
			return r, nil
		}
	}
	return 0, fmt.Errorf("%q is not a role: the roles are %s", name, strings.Join(roleNames[RolePublish:], ", "))
}

// Proof is by what a client shows who it is.
type Proof uint8

// The proofs.
const (
	ProofToken       Proof = 1 // a token, of which the cluster keeps the SHA-256
	ProofCertificate Proof = 2 // a client certificate with a name: a URI, DNS name or e-mail address of it, or its common name
	ProofClaim       Proof = 3 // a token of the company's identity provider (OIDC) with a claim
)

var proofNames = [...]string{ProofToken: "token", ProofCertificate: "certificate", ProofClaim: "claim"}

// String returns the proof's stable name.
func (p Proof) String() string {
	if p >= ProofToken && p <= ProofClaim {
		return proofNames[p]
	}
	return fmt.Sprintf("proof(%d)", uint8(p))
}

// Anonymous is the identity of clients that show nothing. Nobody has it unless an administrator creates it.
const Anonymous = "anonymous"

// Receipts is the identity as which brokers send the receipts that publishers ask for: an administrator creates it, and lets it publish to the
// topics that may get any.
const Receipts = "receipts"

// ValidPattern reports whether s may name topics or subscriptions in a rule: a name, the beginning of one with a star behind it, or a star
// alone for all.
func ValidPattern(s string) bool {
	begin, open := strings.CutSuffix(s, "*")
	return ValidName(begin) || open && (begin == "" || begin == "." || begin == "..")
}

// MatchesPattern reports whether a valid pattern names a topic or subscription.
func MatchesPattern(pattern, name string) bool {
	if begin, open := strings.CutSuffix(pattern, "*"); open {
		return strings.HasPrefix(name, begin)
	}
	return pattern == name
}

// ResendSubscription is the shared subscription of a dead-letter topic that records which dead letters were resent.
const ResendSubscription = "trunkline-resend"
