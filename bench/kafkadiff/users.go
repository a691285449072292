package kafkadiff

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// aclOf reads user, resource, name, pattern and operation, with Kafka's numbers. Each filter names its user, because
// other sequences share the brokers.
func (s *session) aclOf(step Step) kmsg.DeleteACLsRequestFilter {
	f := kmsg.DeleteACLsRequestFilter{
		Principal: new("User:" + s.prefix + step.Text("user", "ann")), Host: new("*"), PermissionType: kmsg.ACLPermissionTypeAllow,
		ResourceType: kmsg.ACLResourceType(step.Number("resource", 2)), ResourceName: new(step.Text("name", "a")),
		ResourcePatternType: kmsg.ACLResourcePatternType(step.Number("pattern", 3)), Operation: kmsg.ACLOperation(step.Number("operation", 3)),
	}
	if step.Has("any-name") {
		f.ResourceName, f.Host, f.PermissionType = nil, nil, kmsg.ACLPermissionTypeAny
	}
	return f
}

// createACL takes the arguments of aclOf, and v.
func (s *session) createACL(step Step) {
	f := s.aclOf(step)
	s.show(s.ask(&kmsg.CreateACLsRequest{Version: versionOf(step, 3), Creations: []kmsg.CreateACLsRequestCreation{{
		Principal: *f.Principal, Host: "*", PermissionType: f.PermissionType, Operation: f.Operation,
		ResourceType: f.ResourceType, ResourceName: step.Text("name", "a"), ResourcePatternType: f.ResourcePatternType,
	}}}))
	s.awaitMetadata()
}

// describeACLs takes the arguments of aclOf, any-name and v.
func (s *session) describeACLs(step Step) {
	f := s.aclOf(step)
	resp := s.ask(&kmsg.DescribeACLsRequest{
		Version: versionOf(step, 3), Principal: f.Principal, Host: f.Host, PermissionType: f.PermissionType, Operation: f.Operation,
		ResourceType: f.ResourceType, ResourceName: f.ResourceName, ResourcePatternType: f.ResourcePatternType,
	}).(*kmsg.DescribeACLsResponse)
	s.note("DescribeACLs.ErrorCode", errorName(resp.ErrorCode))
	for _, r := range resp.Resources {
		for _, a := range r.ACLs {
			s.showAs(fmt.Sprintf("ACL[%v %v %s %v]", r.ResourceType, r.ResourcePatternType, r.ResourceName, a.Operation), a)
		}
	}
}

// deleteACLs takes the arguments of describeACLs, and twice, which repeats the filter.
func (s *session) deleteACLs(step Step) {
	req := &kmsg.DeleteACLsRequest{Version: versionOf(step, 3), Filters: []kmsg.DeleteACLsRequestFilter{s.aclOf(step)}}
	if step.Has("twice") {
		req.Filters = append(req.Filters, req.Filters[0])
	}
	for i, r := range s.ask(req).(*kmsg.DeleteACLsResponse).Results {
		s.note(fmt.Sprintf("DeleteACLs[%d].ErrorCode", i), errorName(r.ErrorCode))
		for _, a := range r.MatchingACLs {
			s.showAs(fmt.Sprintf("ACL[%d %v %v %s %v]", i, a.ResourceType, a.ResourcePatternType, a.ResourceName, a.Operation), a)
		}
	}
	s.awaitMetadata()
}

// alterPassword takes user, iterations, and the lists of mechanisms set and remove. It then describes the user.
func (s *session) alterPassword(step Step) {
	user, req := s.prefix+step.Text("user", "ann"), &kmsg.AlterUserSCRAMCredentialsRequest{}
	for _, digit := range strings.ReplaceAll(step.Text("remove", ""), ",", "") {
		req.Deletions = append(req.Deletions, kmsg.AlterUserSCRAMCredentialsRequestDeletion{Name: user, Mechanism: int8(digit - '0')})
	}
	for _, digit := range strings.ReplaceAll(step.Text("set", ""), ",", "") {
		req.Upsertions = append(req.Upsertions, kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
			Name: user, Mechanism: int8(digit - '0'), Iterations: int32(step.Number("iterations", 4096)), Salt: []byte("salt"), SaltedPassword: []byte("hash"),
		})
	}
	s.show(s.ask(req))
	s.awaitMetadata()
	resp := s.ask(&kmsg.DescribeUserSCRAMCredentialsRequest{Users: []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: user}}})
	result := first(resp.(*kmsg.DescribeUserSCRAMCredentialsResponse).Results)
	s.note("Password.ErrorCode", errorName(result.ErrorCode))
	for _, c := range result.CredentialInfos {
		s.note(fmt.Sprintf("Password[%d]", c.Mechanism), c.Iterations)
	}
}

// alterQuota takes user, key, value (without which the quota is removed), validate and v. It then describes the user, with
// strict and a second entity type also.
func (s *session) alterQuota(step Step) {
	user := s.prefix + step.Text("user", "ann")
	value, absent := strconv.ParseFloat(step.Text("value", ""), 64)
	s.show(s.ask(&kmsg.AlterClientQuotasRequest{Version: versionOf(step, 1), ValidateOnly: step.Has("validate"), Entries: []kmsg.AlterClientQuotasRequestEntry{{
		Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user", Name: &user}},
		Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: step.Text("key", "producer_byte_rate"), Value: value, Remove: absent != nil}},
	}}}))
	s.awaitMetadata()
	req := &kmsg.DescribeClientQuotasRequest{
		Version: versionOf(step, 1), Strict: step.Has("strict"), Components: []kmsg.DescribeClientQuotasRequestComponent{{EntityType: "user", Match: &user}},
	}
	if also, ok := step.Lookup("also"); ok {
		req.Components = append(req.Components, kmsg.DescribeClientQuotasRequestComponent{EntityType: also, MatchType: kmsg.QuotasMatchTypeAny})
	}
	resp := s.ask(req).(*kmsg.DescribeClientQuotasResponse)
	s.note("Quota.ErrorCode", errorName(resp.ErrorCode))
	for _, v := range first(resp.Entries).Values {
		s.note("Quota["+v.Key+"]", v.Value)
	}
}

// acls generates only what Trunkline can enforce.
func (g *generator) acls() {
	user := g.Maybe(10, "user=bob")
	g.Add("create-acl", user, g.Maybe(30, "resource=3", "resource=5"), g.Maybe(50, g.Number("operation", 2, 12)), g.version(1, 3),
		pick(g, "name=a", "name=ab", "name=*", "name=a pattern=4", "name=abc pattern=4"))
	g.Add(pick(g, "acls", "acls", "acls", "delete-acls", "delete-acls twice"), user, g.Number("resource", 1, 3), g.Number("pattern", 1, 4),
		g.Maybe(70, "operation=1", "operation=1", "operation=2"), pick(g, "any-name", "name=a", "name=ab", "name=*"), g.version(1, 3))
}

func (g *generator) users() {
	if g.Chance(50) {
		g.Add("password", pick(g, "set=1", "set=2", "set=1", "set=2", "remove=1", "remove=2", "set=1,2", "set=3"),
			g.Maybe(40, "iterations=8192", "iterations=16384", "iterations=4095", "iterations=16385"))
		return
	}
	g.Add("quota", g.Maybe(50, "key=consumer_byte_rate", "key=consumer_byte_rate", "key=unknown"), g.Maybe(15, "validate"), g.Maybe(50, "strict"),
		g.Maybe(75, g.Number("value", 1, 1<<30), "value=9e18", "value=1", "value=0", "value=-1", "value=1.5"),
		g.Maybe(20, "also=client-id", "also=ip", "also=user", "also=unknown"), g.version(0, 1))
}
