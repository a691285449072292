package world

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/broker/sim/model"
	"github.com/trunkline/trunkline/broker/sim/plan"
	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/protocol"
)

func ownTopics(tenant string) []client.Rule {
	return []client.Rule{{Role: protocol.RoleManage, Topics: tenant + ".*"}}
}

// rightsOf returns the rules of a tenant. With least-rights, it may manage its topics only if its applications create some.
func (w *world) rightsOf(tenant string) []client.Rule {
	creations := w.planned("create-own", "count", "tally", "window", "regroup", "sift", "misfits")
	createsTopics := slices.ContainsFunc(creations, func(s plan.Step) bool {
		return clientOf(s).Tenant == tenant || tenantOf(s.Text("topic")) == tenant // The topic's tenant runs the final processor.
	})
	if createsTopics || !w.config.Has("least-rights") {
		return ownTopics(tenant)
	}
	topics := tenant + ".*"
	return []client.Rule{{Role: protocol.RolePublish, Topics: topics}, {Role: protocol.RoleConsume, Topics: topics, Subscription: "*"}}
}

func (w *world) createIdentities(ctx context.Context) (err error) {
	if !w.config.Has("access") {
		return nil
	}
	rules := map[string][]client.Rule{"quiet": w.rightsOf("quiet"), "monitor": {{Role: protocol.RoleObserve}}}
	if w.config.Has("receipts-identity") {
		rules[protocol.Receipts] = []client.Rule{{Role: protocol.RolePublish, Topics: "*"}}
	}
	for _, tenant := range plan.Tenants {
		rules[tenant] = w.rightsOf(tenant)
	}
	for _, tenant := range w.rogues() {
		rules[tenant] = ownTopics(tenant)
	}
	w.addLeavers(rules)
	admin := w.operator.Admin()
	for name, granted := range rules {
		err = errors.Join(err, errorOf(admin.ChangeIdentity(ctx, name, client.IdentityChange{Create: true, Grant: granted})),
			w.addSecret(ctx, name))
	}
	return err
}

// restrict changes an identity for the time in the step, and records that as events.
func (c *call) restrict(tenant string, change, undo client.IdentityChange, events ...model.Event) error {
	if len(events) == 0 {
		return errNothingToDo
	}
	apply := func(change client.IdentityChange) error {
		return c.administer(func(ctx context.Context) error {
			return errorOf(c.operator.Admin().ChangeIdentity(ctx, tenant, change))
		})
	}
	return c.exclusively(c.Verb+tenant, func() error {
		var begun []*model.Event
		for _, e := range events {
			begun = append(begun, c.begin(e))
		}
		if err := apply(change); err != nil {
			return err
		}
		sure := c.open()
		time.Sleep(c.Duration("for"))
		sure.To = c.now()
		var undone model.Span
		return c.lift(func() error {
			// The end of a grant is a revocation, which the operator need not repeat once the archive has it.
			if len(undo.Revoke) > 0 && locked(c.world, func() bool { return undone.To > 0 && c.history.StaysRevoked(undone) }) {
				return nil
			}
			from := c.now()
			// If the answer to a revocation is lost, its repetition finds no such rule.
			if err := unless(apply(undo), client.ErrNotFound); err != nil {
				return err
			}
			c.update(func() {
				undone = model.Span{From: from, To: c.now()}
				for _, e := range begun {
					e.Sure, e.To = sure, c.now()
				}
			})
			return nil
		})
	})
}

func (c *call) revoke() error {
	tenant := c.Text("tenant")
	change, undo := client.IdentityChange{Revoke: c.rightsOf(tenant)}, client.IdentityChange{Grant: c.rightsOf(tenant)}
	if c.Has("suspend") {
		change, undo = client.IdentityChange{Suspended: new(true)}, client.IdentityChange{Suspended: new(false)}
	}
	return c.restrict(tenant, change, undo, model.Event{Kind: model.Revoked, Target: tenant})
}

// grant opens a topic to the other tenant.
func (c *call) grant() error {
	other := plan.Tenants[0]
	if other == c.topic.Tenant {
		other = plan.Tenants[1]
	}
	rules := []client.Rule{{Role: protocol.RoleConsume, Topics: c.topic.Name}}
	if c.Text("role") == "publish" {
		rules[0].Role = protocol.RolePublish
	} else if c.Has("subscriptions") {
		rules[0].Subscription = "*"
	}
	return c.restrict(other, client.IdentityChange{Grant: rules}, client.IdentityChange{Revoke: rules},
		model.Event{Kind: model.Granted, Target: c.topic.Name, Group: c.Text("role")})
}

func (c *call) quota() error {
	var events []model.Event
	for arg, kind := range map[string]model.Kind{
		"bytes": model.ByteQuota, "records": model.RecordQuota, "connections": model.ConnectionQuota,
		"partitions": model.PartitionQuota, "stored": model.StorageQuota,
	} {
		if c.Has(arg) {
			events = append(events, model.Event{Kind: kind, Target: c.Text("tenant"), Value: int64(c.Int(arg))})
		}
	}
	quota := func(s plan.Step) client.IdentityChange {
		return client.IdentityChange{Quota: &client.QuotaChange{
			BytesPerSecond: new(uint64(s.Int("bytes"))), RecordsPerSecond: new(uint64(s.Int("records"))),
			Connections: new(uint32(s.Int("connections"))), Partitions: new(uint32(s.Int("partitions"))), StoredBytes: new(uint64(s.Int("stored"))),
		}}
	}
	return c.restrict(c.Text("tenant"), quota(c.Step), quota(plan.Step{}), events...)
}

// createOwn creates, grows and deletes a topic with the rights of a tenant.
func (c *call) createOwn() error {
	return c.withClient(func(ctx context.Context, nc *client.Client) error {
		name := fmt.Sprint(c.record.Tenant, ".own", c.unique())
		spec := client.TopicSpec{Partitions: c.Int("partitions"), Replicas: 1, TopicConfig: client.TopicConfig{RetentionBytes: 1 << 20}}
		err := c.claimPartitions(spec.Partitions, func() error { return errorOf(nc.Admin().CreateTopic(ctx, name, spec)) })
		if err != nil {
			return err
		}
		if grown := c.Int("grow"); grown > spec.Partitions {
			change := client.TopicChange{Partitions: &grown}
			err = c.claimPartitions(grown, func() error { return errorOf(nc.Admin().AlterTopic(ctx, name, change)) })
		}
		return cmp.Or(c.deleteTopic(ctx, nc.Admin(), name), err)
	})
}

// claimPartitions records a request after which the step's topic would have a number of partitions.
func (c *call) claimPartitions(partitions int, request func() error) error {
	e := c.begin(model.Event{Kind: model.CreatedOwn, Target: c.record.Tenant, Value: int64(partitions)})
	err := request()
	c.end(e, 0)
	if err == nil {
		c.update(func() { e.Sure = e.Span })
	} else if errors.Is(err, client.ErrLimitExceeded) {
		return errors.Join(err, c.recordStored())
	}
	return err
}
