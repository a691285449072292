package kafka

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
)

func (c *conn) listGroups(ctx context.Context, req *kmsg.ListGroupsRequest) *kmsg.ListGroupsResponse {
	resp := req.ResponseKind().(*kmsg.ListGroupsResponse)
	groups, err := c.principal.ListGroups(ctx)
	if err != nil {
		resp.ErrorCode = kerr.CoordinatorLoadInProgress.Code
		return resp
	}
	wanted := map[[2]string]bool{} // both the filter and the list may be long
	for _, g := range groups {
		state, kind := g.State.String(), g.Type.String()
		key := [2]string{state, kind}
		if _, known := wanted[key]; !known {
			wanted[key] = passesFilter(req.StatesFilter, state) && passesFilter(req.TypesFilter, kind)
		}
		if wanted[key] {
			resp.Groups = append(resp.Groups, kmsg.ListGroupsResponseGroup{Group: g.Name, ProtocolType: g.ProtocolType, GroupState: state, GroupType: kind})
		}
	}
	return resp
}

func (c *conn) describeGroups(ctx context.Context, req *kmsg.DescribeGroupsRequest) *kmsg.DescribeGroupsResponse {
	resp := req.ResponseKind().(*kmsg.DescribeGroupsResponse)
	for _, name := range firstOfEach(req.Groups, func(name string) string { return name }) {
		out := kmsg.NewDescribeGroupsResponseGroup()
		g, mayUse, err := c.principal.DescribeGroup(ctx, name)
		if err == nil && g.Type != backend.ClassicGroup {
			err = otherGroupType(&g)
		}
		out.Group, out.ErrorCode, out.ErrorMessage = name, groupErrorCode(err), errorMessage(err)
		switch {
		case err == nil:
			fillGroup(&out, &g)
		case errors.Is(err, backend.ErrGroupNotFound):
			if out.State = "Dead"; req.Version < 6 {
				out.ErrorCode = 0
			}
		}
		if req.IncludeAuthorizedOperations && out.ErrorCode == 0 {
			out.AuthorizedOperations = c.groupOperations(name, mayUse)
		}
		resp.Groups = append(resp.Groups, out)
	}
	return resp
}

// fillGroup shows the protocol and its metadata only while the group is stable, as Kafka does.
func fillGroup(out *kmsg.DescribeGroupsResponseGroup, g *backend.GroupDescription) {
	out.State, out.ProtocolType = g.State.String(), g.ProtocolType
	for _, m := range g.Members {
		member := kmsg.DescribeGroupsResponseGroupMember{
			MemberID: m.ID, InstanceID: emptyToNull(m.InstanceID), ClientID: m.ClientID, ClientHost: m.ClientHost,
			MemberAssignment: m.Assignment,
		}
		if g.State == backend.GroupStable {
			out.Protocol, member.ProtocolMetadata = g.Protocol, m.Metadata(g.Protocol)
		}
		out.Members = append(out.Members, member)
	}
}

func (c *conn) deleteGroups(ctx context.Context, req *kmsg.DeleteGroupsRequest) *kmsg.DeleteGroupsResponse {
	resp := req.ResponseKind().(*kmsg.DeleteGroupsResponse)
	for _, name := range firstOfEach(req.Groups, func(name string) string { return name }) {
		err := c.principal.DeleteGroup(ctx, name)
		resp.Groups = append(resp.Groups, kmsg.DeleteGroupsResponseGroup{Group: name, ErrorCode: groupErrorCode(err), ErrorMessage: errorMessage(err)})
	}
	return resp
}

// firstOfEach removes repeated elements in place, so that a short request cannot ask for a large answer many times.
func firstOfEach[T any, K comparable](list []T, key func(T) K) []T {
	seen := map[K]bool{}
	return slices.DeleteFunc(list, func(v T) bool {
		repeated := seen[key(v)]
		seen[key(v)] = true
		return repeated
	})
}
