package kafka

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol/wire"
)

// maxACLChanges bounds the ACLs that one request creates or deletes, and its filters.
const maxACLChanges = 10_000

var errTooManyACLs = refusef(kerr.InvalidRequest, "one request can change at most %d ACLs", maxACLChanges)

// requireAccessControl refuses ACLs while they would not be enforced, as Kafka does without an authoriser.
func requireAccessControl(users backend.Users, err error) (backend.Users, error) {
	if err == nil && !users.AccessControl() {
		err = refusef(kerr.SecurityDisabled, "access control is off, so no ACL is enforced: run `trunkline access on`")
	}
	return users, err
}

// storedACL is an ACL with the rule that holds it.
type storedACL struct {
	kafkaaccess.ACL
	identity string
	rule     wire.Rule
}

func eachACL(users backend.Users, visit func(storedACL)) {
	users.Each(func(name string, rules []wire.Rule, _ wire.Quota) {
		for _, rule := range rules {
			if acl, ok := kafkaaccess.FromRule(name, rule); ok {
				visit(storedACL{acl, name, rule})
			}
		}
	})
}

func aclFilter(f kmsg.DeleteACLsRequestFilter) kafkaaccess.Filter {
	return kafkaaccess.Filter{
		Principal: f.Principal, Host: f.Host, Resource: kafkaaccess.Resource(f.ResourceType), Name: f.ResourceName,
		Pattern: kafkaaccess.Pattern(f.ResourcePatternType), Operation: kafkaaccess.Operation(f.Operation), Permission: kafkaaccess.Permission(f.PermissionType),
	}
}

func (c *conn) createACLs(ctx context.Context, req *kmsg.CreateACLsRequest) *kmsg.CreateACLsResponse {
	resp := req.ResponseKind().(*kmsg.CreateACLsResponse)
	ctx, cancel := context.WithTimeout(ctx, alterTimeout)
	defer cancel()
	_, err := requireAccessControl(c.principal.UsersToChange(ctx, "create_acls"))
	if err == nil && len(req.Creations) > maxACLChanges {
		err = errTooManyACLs
	}
	each := make([]error, len(req.Creations))
	if err == nil {
		each = c.grantACLs(ctx, req.Creations)
	}
	resp.Results = make([]kmsg.CreateACLsResponseResult, len(each))
	for i := range each {
		resp.Results[i].ErrorCode, resp.Results[i].ErrorMessage = userResult(cmp.Or(err, each[i]))
	}
	return resp
}

// grantACLs changes each user once, and returns an error or nil for each ACL.
func (c *conn) grantACLs(ctx context.Context, creations []kmsg.CreateACLsRequestCreation) (each []error) {
	var acls []kafkaaccess.ACL
	for _, a := range creations {
		acls = append(acls, kafkaaccess.ACL{
			Principal: a.Principal, Host: a.Host, Resource: kafkaaccess.Resource(a.ResourceType), Name: a.ResourceName,
			Pattern: kafkaaccess.Pattern(a.ResourcePatternType), Operation: kafkaaccess.Operation(a.Operation), Permission: kafkaaccess.Permission(a.PermissionType),
		})
	}
	translations, rules, failed := kafkaaccess.Translate(acls), map[string][]wire.Rule{}, map[string]error{}
	for _, t := range translations {
		if t.Err == nil {
			rules[t.Identity] = append(rules[t.Identity], t.Rule)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(rules)) {
		failed[name] = c.principal.ChangeUser(ctx, backend.UserChange{Name: name, Grant: rules[name]})
	}
	for _, t := range translations {
		each = append(each, cmp.Or(refuseAs(kerr.InvalidRequest, t.Err), failed[t.Identity]))
	}
	return each
}

func (c *conn) describeACLs(ctx context.Context, req *kmsg.DescribeACLsRequest) *kmsg.DescribeACLsResponse {
	resp := req.ResponseKind().(*kmsg.DescribeACLsResponse)
	filter := aclFilter(kmsg.DeleteACLsRequestFilter{
		Principal: req.Principal, Host: req.Host, ResourceType: req.ResourceType, ResourceName: req.ResourceName,
		ResourcePatternType: req.ResourcePatternType, Operation: req.Operation, PermissionType: req.PermissionType,
	})
	users, err := requireAccessControl(c.principal.Users(ctx, "describe_acls"))
	if err = cmp.Or(err, refuseAs(kerr.InvalidRequest, filter.Check())); err != nil {
		resp.ErrorCode, resp.ErrorMessage = userResult(err)
		return resp
	}
	index := map[kafkaaccess.ACL]int{}
	eachACL(users, func(a storedACL) {
		if !filter.Matches(a.ACL) {
			return
		}
		resource := kafkaaccess.ACL{Resource: a.Resource, Name: a.Name, Pattern: a.Pattern}
		if _, seen := index[resource]; !seen {
			index[resource] = len(resp.Resources)
			resp.Resources = append(resp.Resources, kmsg.DescribeACLsResponseResource{
				ResourceType: kmsg.ACLResourceType(a.Resource), ResourceName: a.Name, ResourcePatternType: kmsg.ACLResourcePatternType(a.Pattern),
			})
		}
		out := &resp.Resources[index[resource]]
		out.ACLs = append(out.ACLs, kmsg.DescribeACLsResponseResourceACL{
			Principal: a.Principal, Host: a.Host, Operation: kmsg.ACLOperation(a.Operation), PermissionType: kmsg.ACLPermissionType(a.Permission),
		})
	})
	return resp
}

func (c *conn) deleteACLs(ctx context.Context, req *kmsg.DeleteACLsRequest) *kmsg.DeleteACLsResponse {
	resp := req.ResponseKind().(*kmsg.DeleteACLsResponse)
	ctx, cancel := context.WithTimeout(ctx, alterTimeout)
	defer cancel()
	matches := make([][]storedACL, len(req.Filters))
	var rules map[string][]wire.Rule
	users, err := requireAccessControl(c.principal.UsersToChange(ctx, "delete_acls"))
	if err == nil {
		rules, err = matchACLs(users, req.Filters, matches)
	}
	failed := map[string]error{}
	for _, name := range slices.Sorted(maps.Keys(rules)) {
		failed[name] = c.principal.ChangeUser(ctx, backend.UserChange{Name: name, Revoke: rules[name]})
	}
	resp.Results = make([]kmsg.DeleteACLsResponseResult, len(req.Filters))
	for i, f := range req.Filters {
		out := &resp.Results[i]
		if out.ErrorCode, out.ErrorMessage = userResult(cmp.Or(err, refuseAs(kerr.InvalidRequest, aclFilter(f).Check()))); out.ErrorCode != 0 {
			continue
		}
		for _, a := range matches[i] {
			match := kmsg.DeleteACLsResponseResultMatchingACL{
				ResourceType: kmsg.ACLResourceType(a.Resource), ResourceName: a.Name, ResourcePatternType: kmsg.ACLResourcePatternType(a.Pattern),
				Principal: a.Principal, Host: a.Host, Operation: kmsg.ACLOperation(a.Operation), PermissionType: kmsg.ACLPermissionType(a.Permission),
			}
			match.ErrorCode, match.ErrorMessage = userResult(failed[a.identity])
			out.MatchingACLs = append(out.MatchingACLs, match)
		}
	}
	return resp
}

// matchACLs fills in the matches of each filter, and returns their rules by identity. As in Kafka, every filter sees the
// ACLs from before the request. An invalid filter matches none.
func matchACLs(users backend.Users, filters []kmsg.DeleteACLsRequestFilter, matches [][]storedACL) (map[string][]wire.Rule, error) {
	if len(filters) > maxACLChanges {
		return nil, errTooManyACLs
	}
	rules, total := map[string][]wire.Rule{}, 0
	eachACL(users, func(a storedACL) {
		before := total
		for i := 0; i < len(filters) && total <= maxACLChanges; i++ {
			if aclFilter(filters[i]).Matches(a.ACL) {
				matches[i], total = append(matches[i], a), total+1
			}
		}
		if total > before {
			rules[a.identity] = append(rules[a.identity], a.rule)
		}
	})
	if total > maxACLChanges {
		return nil, errTooManyACLs
	}
	return rules, nil
}

// operationBits returns those of some operations that are allowed on a resource, as a bit set.
func operationBits(may func(kafkaaccess.Operation, string) bool, name string, operations ...kafkaaccess.Operation) (bits int32) {
	for _, o := range operations {
		if may(o, name) {
			bits |= 1 << o
		}
	}
	return bits
}

// groupOperations returns what the client may do to a group that it has described. mayUse is false for an observer.
func (c *conn) groupOperations(group string, mayUse bool) int32 {
	if !mayUse {
		return 1 << kafkaaccess.Describe
	}
	return operationBits(c.principal.MayOnGroup, group, kafkaaccess.Describe, kafkaaccess.Read, kafkaaccess.Delete)
}

// seesAssignedTopics reports whether the client may describe the topics of a group's members. An ACL on the group alone
// must not reveal their names and IDs.
func (c *conn) seesAssignedTopics(g *backend.GroupDescription) bool {
	for _, m := range g.Members {
		for _, t := range slices.Concat(m.Assigned.ByTopic(), m.Target.ByTopic()) {
			if name := g.TopicName(t.Topic); name != "" && !c.principal.MayOnTopic(kafkaaccess.Describe, name) {
				return false
			}
		}
	}
	return true
}
