package backend

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// manageMessages looks up, cancels or reschedules messages of a partition that this broker leads.
func (p *Principal) manageMessages(ctx context.Context, r *wire.ManageMessages) (*wire.MessageStatuses, error) {
	t, err := p.b.cfg.Topic(r.Topic)
	if err != nil {
		return nil, err
	}
	allow, err := p.messageFilter(&t, r)
	if err != nil {
		return nil, err
	}
	if maps := p.b.cfg.Sessions.MapsTopic; r.Action.Changes() && r.Subscription == "" && maps != nil && maps(t.Name) {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "MQTT clients can subscribe to topic %s, and receive a message as it was "+
			"published: name a subscription to %s it only there", t.Name, r.Action.OnEach())
	}
	tp := protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}
	if _, err := p.b.cfg.Find(tp); err != nil {
		return nil, err
	}
	if err := p.b.registry.Extend(ctx, tp); err != nil {
		return nil, p.b.cfg.Hinted(tp, err)
	}
	p.b.awaitCommits(ctx, r.Topic, r.Partition)
	statuses, err := p.b.queues.Messages(ctx, r, allow)
	if err != nil {
		return nil, p.b.cfg.Hinted(tp, err)
	}
	p.redact(&t, r, statuses.Statuses, allow == nil)
	return statuses, nil
}

// redact removes what the client may not learn from statuses. A reason may quote a message, which an observer may not
// read, and the name of another topic is only for those who see that topic. anyMessage is false for a publisher.
func (p *Principal) redact(t *wire.TopicInfo, r *wire.ManageMessages, statuses []wire.MessageStatus, anyMessage bool) {
	rights := p.who.Load().Rights
	onlyObserves := anyMessage && !rights.MayConsumeAs(t.Name, r.Subscription)
	for n := range statuses {
		s := &statuses[n]
		if onlyObserves {
			s.Reason = ""
		}
		if s.Next != nil && !rights.Sees(s.Next.TopicName) {
			s.Next.TopicName = ""
		}
	}
}

// messageFilter checks the client's rights, and returns a function that selects the messages that it may manage, or nil
// if it may manage all. A consumer could finish any message anyway, but a publisher is limited to its own.
func (p *Principal) messageFilter(t *wire.TopicInfo, r *wire.ManageMessages) (allow func(*batch.Record) bool, err error) {
	who := p.who.Load()
	// For the empty name, MayConsumeAs requires a rule that covers every subscription.
	consumes := who.Rights.MayConsumeAs(t.Name, r.Subscription)
	var notOwner error
	if consumes && r.Action.Changes() {
		notOwner = p.checkQueueOwners(t, r.Subscription)
	}
	ownsAll := consumes && notOwner == nil
	// A selection or a search reveals keys and headers, which an observer may not read.
	revealsKeys := r.Action == wire.ActionCountSelected || r.Action == wire.ActionFindKey
	onlyObserves := !r.Action.Changes() && !revealsKeys && who.Rights.Observes()
	if ownsAll || onlyObserves {
		return nil, nil //nolint:nilnil // nil selects all messages
	}
	scope := limitedScope(who.Rights, keyUse(protocol.RolePublish, t, ""))
	readsRecords := r.Action != wire.ActionListChanges && r.Action != wire.ActionFindKey // They show whose a message is.
	switch {
	case readsRecords && (scope != nil || who.Rights.May(protocol.RolePublish, t.Name, "")):
		// The members of a fleet share an identity, so only their keys tell their messages apart.
		return func(rec *batch.Record) bool {
			return who.HasAll(attr.PublisherOf(rec.Headers)) && (scope == nil || scope.CheckRecord(rec) == nil)
		}, nil
	case notOwner != nil:
		return nil, notOwner
	case r.Subscription == "" && who.Rights.May(protocol.RoleConsume, t.Name, ""):
		return nil, protocol.Errorf(protocol.CodeForbidden, "%s may consume only some subscriptions of topic %s: name one of them", who.Name(), t.Name)
	case !who.Rights.Sees(t.Name):
		return nil, p.forbid(who, protocol.RoleConsume, placeholderName(t.ID), r.Subscription)
	}
	return nil, p.forbid(who, protocol.RoleConsume, t.Name, r.Subscription)
}

// checkQueueOwners checks that a subscription is not another identity's. The empty name stands for all work queues of
// the topic.
func (p *Principal) checkQueueOwners(t *wire.TopicInfo, subscription string) error {
	if subscription != "" {
		return p.checkOwner(kafkaaccess.Read, t, subscription, access.Unclaimed)
	}
	if p.who.Load().Rights.NamesSubscription(kafkaaccess.Read, t.Name, "") {
		return nil
	}
	p.b.registry.Refresh(p.b.ctx)
	for name := range p.b.registry.Shared(t.ID) {
		who := p.who.Load()
		if has := p.b.standing(who, kafkaaccess.Read, t, name); access.Ownable(name) && has < access.Unclaimed {
			return has.Refusal(who.Identity, t.Name, name)
		}
	}
	return nil
}

// describeMessages describes a request for the audit.
func describeMessages(r *wire.ManageMessages) string {
	text := fmt.Sprintf(", partition %d: %s", r.Partition, r.Action)
	switch n := len(r.Offsets); {
	case n == 1:
		text += fmt.Sprintf(" offset %d", r.Offsets[0])
	case n > 1:
		text += fmt.Sprintf(" %d offsets between %d and %d", n, slices.Min(r.Offsets), slices.Max(r.Offsets))
	}
	if r.Action.OnEach() == wire.ActionReschedule {
		text += " to " + time.UnixMilli(int64(r.DeliverAt)).UTC().Format(time.RFC3339Nano)
	}
	return text
}

// forbiddenMessages returns an error for the audit if the client has asked for the messages of another publisher.
func forbiddenMessages(resp *wire.MessageStatuses) error {
	i := slices.IndexFunc(resp.Statuses, func(s wire.MessageStatus) bool { return s.Code == protocol.CodeForbidden })
	if i < 0 {
		return nil
	}
	return protocol.Errorf(protocol.CodeForbidden, "not for messages of other publishers, first at offset %d", resp.Statuses[i].Offset)
}
