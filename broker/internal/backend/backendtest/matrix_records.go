package backendtest

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/internal/backend"
)

// CallRow is one call of a method of a principal, and the identities that may make it.
type CallRow struct {
	Call func(context.Context, *backend.Principal) error
	By   []string
}

// Calls has the rows for the methods that work on records without a stream. A key is the name of the method, followed by
// more words if the method has several rows.
func Calls() map[string]CallRow {
	rows := map[string]CallRow{
		"NewProducerID": {func(_ context.Context, p *backend.Principal) error { return errorOf(p.NewProducerID()) },
			[]string{"publish", "prefix", "manage", "administer", "stranger"}},
		"Placement":   {func(ctx context.Context, p *backend.Principal) error { return errorOf(p.Placement(ctx)) }, onlyRoot},
		"Relocations": {func(ctx context.Context, p *backend.Principal) error { return errorOf(p.Relocations(ctx)) }, watchers},
		"OpenSession": {openSessionWithWill, []string{"publish", "manage", "administer"}},
	}
	for by, t := range map[string]backend.TopicRef{"by name": {Name: "t"}, "by ID": {ID: 1}} {
		rows["Publish "+by] = CallRow{func(ctx context.Context, p *backend.Principal) error {
			request, err := p.Publish(ctx)
			if err != nil {
				return err
			}
			return errorOf(request.Topic(t))
		}, publishers}
		rows["Fetch "+by] = CallRow{func(ctx context.Context, p *backend.Principal) error { return errorOf(p.Fetch(ctx).Topic(t)) }, consumers}
		rows["Offsets "+by] = CallRow{func(_ context.Context, p *backend.Principal) error { return errorOf(p.Offsets(t)) }, seeing}
		rows["DeleteRecords "+by] = CallRow{func(ctx context.Context, p *backend.Principal) error { return errorOf(p.DeleteRecords(ctx, t)) }, managers}
		rows["AwaitLeader "+by] = CallRow{func(ctx context.Context, p *backend.Principal) error {
			return errorOf(p.AwaitLeader(ctx, t, 3, time.Time{}))
		}, seeing}
	}
	return rows
}

func errorOf[T any](_ T, err error) error { return err }
