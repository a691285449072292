package backend

import (
	"fmt"
	"strings"
	"time"

	"github.com/trunkline/trunkline/internal/engine/access"
	"github.com/trunkline/trunkline/internal/engine/queue"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/kafkaaccess"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

func (p *Principal) author(needs ...func(*access.Rights) bool) string {
	return p.b.tables.Table().OnBehalfOf(p.who.Load(), needs...)
}

// hasRole returns the check for a role on a topic.
func hasRole(role protocol.Role, topic, subscription string) func(*access.Rights) bool {
	return func(r *access.Rights) bool { return r.May(role, topic, subscription) }
}

func (p *Principal) setAuthor(policy *wire.Policy, topic protocol.TopicID, subscription string, takeOver bool) {
	p.b.tables.Table().SetAuthor(p.who.Load(), policy, p.b.topic(topic).Name, subscription, takeOver)
}

// authorizeWrite decides whether the broker may write a dead letter, receipt or forward, by the current rights and
// quota of the identity on whose behalf it writes.
func (b *Backend) authorizeWrite(w queue.PublishRequest) (queue.Quota, error) {
	if err := b.checkReservedTopic(w.Identity, w.To); err != nil {
		return queue.Quota{}, fmt.Errorf("%w: %w", queue.ErrReservedTopic, err)
	}
	if w.ByDefault {
		return queue.Quota{}, b.checkDefaultDeadLetters(w.Topic, w.To)
	}
	if w.Identity == "" {
		return queue.Quota{}, nil
	}
	who, err := b.authorOf(&w, b.tables.Table())
	if err != nil || who == nil {
		return queue.Quota{}, err
	}
	if err := b.checkAuthor(&w, who.Rights); err != nil {
		return queue.Quota{}, err
	}
	bytes, records := access.BatchSize(who.Quota)
	return queue.Quota{Bytes: int(bytes), Records: int(records), Charge: func(bytes, records int) time.Duration {
		meter, left := b.meters.JoinRelayed(who.Account)
		defer left()
		return meter.Published(who.Quota, bytes, records, time.Now())
	}}, nil
}

// checkReservedTopic refuses the destinations to which the broker writes on nobody's behalf.
func (b *Backend) checkReservedTopic(identity, topic string) error {
	if topic == kafkaaccess.LedgerBucket { // Nobody has checked the receipt topic of a record without an identity.
		return protocol.Errorf(protocol.CodeForbidden, "only administrators write to the bucket %s", topic)
	}
	return b.checkAuditTopic(identity, topic)
}

// CheckDeadLetters returns why the broker may not write the dead letters of a policy now, or nil.
func (b *Backend) CheckDeadLetters(topic, subscription string, policy *wire.Policy) error {
	_, err := b.authorizeWrite(queue.PublishRequest{
		Kind: state.DeadLetter, Identity: policy.Author, Topic: topic, Subscription: subscription, To: policy.DeadLetterTo,
	})
	return err
}

// authorOf returns the identity on whose behalf a record is written. While access control is off, an identity that does
// not exist is no reason to refuse, and the result is nil.
func (b *Backend) authorOf(w *queue.PublishRequest, t *access.Table) (*access.Caller, error) {
	principal := w.Identity
	if w.Kind == state.DeadLetter && t.On {
		// A policy covers future messages, so it must not outlast its author's access.
		principal = t.Unexpired(principal, b.cfg.Now())
		if principal == "" {
			return nil, refuseAuthor(w, "whose credentials have expired")
		}
	}
	who, err := b.gate.Admit(access.Relayed(principal))
	switch {
	case err == nil:
		return who, nil
	case !t.On:
		return nil, nil
	case w.Kind == state.Forward && t.Deleted(w.Identity):
		return nil, errOrphanedForward(w)
	case w.Kind == state.Receipt && t.Deleted(w.Identity):
		return nil, fmt.Errorf("they are written on behalf of %s, %w", w.Identity, queue.ErrIdentityDeleted)
	}
	return nil, refuseAuthor(w, "which is deleted or suspended")
}

// checkAuthor checks the rights of the identity on whose behalf a record is written.
func (b *Backend) checkAuthor(w *queue.PublishRequest, rights *access.Rights) error {
	switch {
	case w.Kind == state.Receipt && b.tables.Table().MayReceive(rights, w.To):
		return nil
	case !rights.May(protocol.RolePublish, w.To, ""):
		return refuseAuthor(w, "which may not publish to "+w.To)
	case w.Kind == state.DeadLetter && !rights.May(protocol.RoleConsume, w.Topic, w.Subscription):
		// Dead letters are copies, so a policy must not outlast the right to read the originals.
		return refuseAuthor(w, "which may not consume this subscription any more")
	}
	return nil
}

func refuseAuthor(w *queue.PublishRequest, why string) error {
	return protocol.Errorf(protocol.CodeForbidden, "they are written on behalf of %s, %s", w.Identity, why)
}

// errOrphanedForward tells the operator how to take over the forwards of a deleted identity.
func errOrphanedForward(w *queue.PublishRequest) error {
	advice := fmt.Sprintf("`trunkline subscription policy %s %s` with --max-attempts at its present value", w.Topic, w.Subscription)
	if w.Subscription == protocol.ResendSubscription {
		advice = fmt.Sprintf("`trunkline dead-letter resend %s`", w.Topic)
	}
	return fmt.Errorf("they are written on behalf of %s, %w; to take them over, run %s, as an identity that may publish to %s",
		w.Identity, queue.ErrIdentityDeleted, advice, w.To)
}

func (b *Backend) topicsWithPrefix(prefix string) (names []string) {
	for t := range b.cfg.Meta.Metadata().Topics() {
		if strings.HasPrefix(t.Name, prefix) {
			names = append(names, t.Name)
		}
	}
	return names
}

func (b *Backend) identitiesWithPrefix(prefix string) (names []string) {
	for _, r := range b.tables.Table().After("") {
		if strings.HasPrefix(r.Name, prefix) {
			names = append(names, r.Name)
		}
	}
	return names
}
