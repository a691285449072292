package attr

import "github.com/trunkline/trunkline/protocol"

var rolesFor = map[string][]protocol.Role{
	ReceiptTo:       {protocol.RoleConsume, protocol.RolePublish},
	OriginReceiptTo: {protocol.RoleConsume, protocol.RolePublish},
	ReplyTo:         {protocol.RoleConsume},
	OriginTopic:     {protocol.RolePublish},
}

// RolesFor returns the roles of which a publisher needs one, in strict mode, on the topic that a header names. Such a header makes a broker,
// a service or an operator write to that topic. The result is nil for all other headers, and the caller must not change it.
func RolesFor(header string) []protocol.Role { return rolesFor[header] }
