package backend_test

import (
	"context"

	"github.com/trunkline/trunkline/broker/internal/backend"
)

// userRows has the rows of the access matrix for the calls that serve Kafka's ACLs, users and quotas.
func userRows() map[string]map[string]row {
	return map[string]map[string]row{
		"Users": {"all": {func(ctx context.Context, p *backend.Principal) error {
			_, err := p.Users(ctx, "describe_acls")
			return err
		}, []string{"observe", "administer"}}},
		"UsersToChange": {"all": {func(ctx context.Context, p *backend.Principal) error {
			_, err := p.UsersToChange(ctx, "delete_acls")
			return err
		}, []string{"administer"}}},
		"ChangeUser": {"a tenant's": {func(ctx context.Context, p *backend.Principal) error {
			return p.ChangeUser(ctx, backend.UserChange{Name: "t.user", DryRun: true})
		}, []string{"administer"}}},
		"TopicWithConfig": {"t": {func(_ context.Context, p *backend.Principal) error {
			_, err := p.TopicWithConfig("t")
			return err
		}, []string{"publish", "prefix", "consume", "manage", "observe", "administer"}}},
	}
}
