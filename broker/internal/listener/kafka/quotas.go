package kafka

import (
	"cmp"
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol/wire"
)

func (c *conn) describeClientQuotas(ctx context.Context, req *kmsg.DescribeClientQuotasRequest) *kmsg.DescribeClientQuotasResponse {
	resp := req.ResponseKind().(*kmsg.DescribeClientQuotasResponse)
	users, err := c.principal.Users(ctx, "describe_client_quotas")
	if err = cmp.Or(err, checkQuotaFilter(req.Components)); err != nil {
		resp.ErrorCode, resp.ErrorMessage = userResult(err)
		return resp
	}
	resp.Entries = []kmsg.DescribeClientQuotasResponseEntry{} // Clients expect null only with an error.
	users.Each(func(name string, _ []wire.Rule, q wire.Quota) {
		var out kmsg.DescribeClientQuotasResponseEntry
		add := func(key string, rate uint64) {
			if rate > 0 {
				out.Values = append(out.Values, kmsg.DescribeClientQuotasResponseEntryValue{Key: key, Value: float64(rate)})
			}
		}
		add(kafkaaccess.ProducerByteRate, q.PublishBytesPerSecond)
		add(kafkaaccess.ConsumerByteRate, q.ConsumeBytesPerSecond)
		if user := kafkaaccess.User(name); len(out.Values) > 0 && selectsUser(req, user) {
			out.Entity = []kmsg.DescribeClientQuotasResponseEntryEntity{{Type: kafkaaccess.UserEntity, Name: &user}}
			resp.Entries = append(resp.Entries, out)
		}
	})
	return resp
}

func checkQuotaFilter(components []kmsg.DescribeClientQuotasRequestComponent) error {
	seen := map[string]bool{}
	for _, c := range components {
		switch {
		case c.EntityType == "" || seen[c.EntityType]:
			return refusef(kerr.InvalidRequest, "an entity type of the filter is empty or repeated")
		case c.EntityType != kafkaaccess.UserEntity && c.EntityType != "client-id" && c.EntityType != "ip":
			return refusef(kerr.UnsupportedVersion, "%.64q is not an entity type", c.EntityType)
		case c.MatchType < kmsg.QuotasMatchTypeExact || c.MatchType > kmsg.QuotasMatchTypeAny, (c.MatchType == kmsg.QuotasMatchTypeExact) != (c.Match != nil):
			return refusef(kerr.InvalidRequest, "a filter must have a name for an exact match, and none to match the default or any")
		}
		seen[c.EntityType] = true
	}
	if seen["ip"] && len(seen) > 1 {
		return refusef(kerr.InvalidRequest, "a filter cannot combine ip with other entity types")
	}
	return nil
}

// selectsUser reports whether a valid filter matches the entity that consists of one user.
func selectsUser(req *kmsg.DescribeClientQuotasRequest, user string) bool {
	if len(req.Components) != 1 {
		return len(req.Components) == 0 && !req.Strict
	}
	c := req.Components[0]
	return c.EntityType == kafkaaccess.UserEntity && (c.MatchType == kmsg.QuotasMatchTypeAny || c.Match != nil && *c.Match == user)
}

func (c *conn) alterClientQuotas(ctx context.Context, req *kmsg.AlterClientQuotasRequest) *kmsg.AlterClientQuotasResponse {
	resp := req.ResponseKind().(*kmsg.AlterClientQuotasResponse)
	ctx, cancel := context.WithTimeout(ctx, alterTimeout)
	defer cancel()
	_, refused := c.principal.UsersToChange(ctx, "alter_client_quotas")
	key := func(e *kmsg.AlterClientQuotasRequestEntry) any {
		if name, err := quotaIdentity(e); err == nil {
			return name
		}
		return e
	}
	eachOnce(req.Entries, key, func(e *kmsg.AlterClientQuotasRequestEntry, repeated bool) {
		name, unsupported := quotaIdentity(e)
		quota, err := quotaChange(e.Ops)
		if repeated {
			err = errRepeatedUser
		}
		if err = cmp.Or(refused, refuseAs(kerr.InvalidRequest, cmp.Or(unsupported, err))); err == nil {
			err = c.principal.ChangeUser(ctx, backend.UserChange{Name: name, Quota: quota, DryRun: req.ValidateOnly})
		}
		var out kmsg.AlterClientQuotasResponseEntry
		out.ErrorCode, out.ErrorMessage = userResult(err)
		for _, part := range e.Entity {
			out.Entity = append(out.Entity, kmsg.AlterClientQuotasResponseEntryEntity{Type: part.Type, Name: part.Name})
		}
		resp.Entries = append(resp.Entries, out)
	})
	return resp
}

func quotaIdentity(e *kmsg.AlterClientQuotasRequestEntry) (string, error) {
	var entity []kafkaaccess.Entity
	for _, part := range e.Entity {
		entity = append(entity, kafkaaccess.Entity{Type: part.Type, Name: part.Name})
	}
	return kafkaaccess.QuotaIdentity(entity)
}

func quotaChange(ops []kmsg.AlterClientQuotasRequestEntryOp) (_ *wire.QuotaChange, err error) {
	change, seen := &wire.QuotaChange{}, map[string]bool{}
	for _, op := range ops {
		switch {
		case seen[op.Key]:
			err = fmt.Errorf("the request names %s more than once", op.Key)
		case op.Remove:
			kafkaaccess.RemoveQuota(change, op.Key)
		default:
			err = kafkaaccess.SetQuota(change, op.Key, op.Value)
		}
		if seen[op.Key] = true; err != nil {
			return nil, err
		}
	}
	return change, nil
}
