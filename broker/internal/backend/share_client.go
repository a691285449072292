package backend

import (
	"context"
	"time"

	"github.com/trunkline/trunkline/broker/internal/kafkagroup/share"
	"github.com/trunkline/trunkline/internal/budget"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// The types of package share, for listeners.
type (
	ShareMember    = share.Member
	ShareTopic     = share.Topic
	ShareRequest   = share.Request
	ShareResponse  = share.Response
	SharePartition = share.Partition
	ShareJob       = share.Job
)

// The constants of package share, for listeners.
const (
	ShareEpochOpen  = share.EpochOpen
	ShareEpochClose = share.EpochClose

	ErrNoShareSession    = share.ErrNoSession
	ErrShareSessionEpoch = share.ErrSessionEpoch
	ErrShareSessionLimit = share.ErrSessionLimit
	ErrNotAcquired       = share.ErrNotAcquired
)

// Exchange is [share.Table.Exchange].
func (g ShareGroup) Exchange(ctx context.Context, r *ShareRequest) (*ShareResponse, error) {
	return g.p.b.shares.Exchange(ctx, g.key(r.Member), shareClient{g}, r)
}

// shareClient implements [share.Client]. It is a type of its own so that listeners cannot reach an unchecked worker.
type shareClient struct{ ShareGroup }

func (c shareClient) Holder() budget.Holder { return c.p.Holder() }

func (c shareClient) Topic(id protocol.TopicID) (*wire.TopicInfo, error) {
	return c.topic(TopicRef{ID: id})
}

func (c shareClient) Partition(tp protocol.TopicPartition) (*wire.TopicInfo, share.Leadership, error) {
	t, err := c.Topic(tp.Topic)
	if err != nil {
		return nil, share.Leadership{}, err
	}
	l, err := c.p.b.leadership(t, tp.Partition)
	return t, share.Leadership{Epoch: l.Epoch, Lost: l.Lost}, err
}

func (c shareClient) Policy(topic protocol.TopicID) wire.Policy {
	policy, _ := c.p.b.registry.CachedPolicy(topic, c.name)
	return policy
}

func (c shareClient) AwaitQuota(ctx context.Context) (int, func(int, uint64) time.Duration) {
	f := c.p.Fetch(ctx)
	return f.MaxBytes, f.Finish
}

func (c shareClient) OpenWorker(ctx context.Context, t *wire.TopicInfo, instance uint64) (share.OpenedWorker, error) {
	c.p.b.catchUp(ctx) // the group may have been configured or created through another broker
	o := wire.WorkOpen{Topic: t.ID, Subscription: c.name, Worker: c.p.client, Instance: instance, Again: true}
	if !protocol.ValidName(o.Worker) {
		o.Worker = "share-consumer"
	}
	if err := c.p.claimSubscription(t, c.name); err != nil { // before declare, after which it could only be adopted
		c.p.auditGroupRefusal("share_group", c.name, &err)
		return share.OpenedWorker{}, err
	}
	if c.p.b.registry.Exclusive(t.ID, c.name) {
		return share.OpenedWorker{}, protocol.Errorf(protocol.CodeInvalidRequest,
			"subscription %s of topic %s is exclusive, and sharing it would lock out its consumers: use another group.id", c.name, t.Name)
	}
	o.From, o.Policy = c.initial(t)
	if o.Policy != nil && !c.p.b.registry.Exists(t.ID, c.name) {
		if err := c.declare(ctx, t.ID, o.Policy); err != nil {
			c.p.auditGroupRefusal("share_group", c.name, &err)
			return share.OpenedWorker{}, err
		}
		o.Policy = nil // the record has it, unless somebody else has created the subscription meanwhile
	}
	grant, err := c.p.work(o)
	if err != nil {
		return share.OpenedWorker{}, err
	}
	w, err := grant.Open(ctx)
	if err != nil {
		grant.Close(err)
		return share.OpenedWorker{}, err
	}
	c.p.noteConsumption(t.ID, c.name)
	release := func() { grant.Close(nil) }
	return share.OpenedWorker{Worker: w.queueWorker, LeaseMillis: w.Opened.LeaseMillis, Release: release}, nil
}
