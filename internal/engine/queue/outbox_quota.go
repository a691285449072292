package queue

import (
	"cmp"
	"errors"
	"time"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
)

// PublishRequest describes what the broker is about to publish on behalf of an identity.
type PublishRequest struct {
	Kind                state.Outputs
	Identity            string // "" if none is recorded
	Topic, Subscription string // where the messages ended
	To                  string // destination topic
	ByDefault           bool   // To is the default dead-letter topic, which no identity has chosen
}

// ErrIdentityDeleted is wrapped by Config.Authorize if the identity of a PublishRequest does not exist, as opposed to
// being suspended or lacking a right.
var ErrIdentityDeleted = errors.New("which is deleted")

// ErrReservedTopic is wrapped by Config.Authorize if no client can ever have records written to the destination.
var ErrReservedTopic = errors.New("it is reserved")

// Quota limits one batch of outputs. The zero value sets no limits.
type Quota struct {
	Bytes, Records int // largest batch that suits the quota; 0: any
	// Charge counts a write against the quota and returns how long it takes to pay all that is owed. It may be nil.
	Charge func(bytes, records int) time.Duration
}

// principal returns the identity on whose behalf an output is published: the policy's author, the worker that forwards,
// or the publisher that asked for a receipt. All three survive a change of leader.
func (q *queue) principal(r route, i *item) string {
	switch r.kind {
	case state.DeadLetter:
		if q.leadsToDefault(r) {
			return ""
		}
		return q.policy.Author
	case state.Forward:
		_, identity := splitForward(q.st.Reason(i.offset))
		return identity
	}
	return i.publisher
}

// allowance is what one identity may still add to a batch.
type allowance struct {
	Quota
	left    int // records
	refused error
}

// admission is the part of an outbox that may be published now.
type admission struct {
	route
	byDefault bool // see PublishRequest
	entries   []outboxEntry
	payers    []*allowance // payers[n] pays for entries[n]
	maxBytes  int
	refused   error         // why some outputs wait
	retry     time.Duration // when to look again if none may be written

	dropped    []outboxEntry // receipts that can never be sent
	dropReason string
}

// admit selects the next batch of an outbox. An identity that is refused or throttled holds up only its own messages,
// and later forwards of their keys. Only a receipt for which nobody can grant the right any more is dropped.
func (q *queue) admit(box *outbox) *admission {
	a := &admission{route: box.route, maxBytes: min(maxOutboxBytes, q.m.cfg.MaxBatchBytes), retry: publishBackoff}
	if a.kind == state.DeadLetter {
		a.to, a.byDefault = q.deadLetterTopic(box.route), q.leadsToDefault(box.route)
	}
	allowances, skipped := map[string]*allowance{}, map[string]bool{}
	allowanceOf := func(identity string) *allowance {
		if allowances[identity] == nil {
			allowances[identity] = q.allow(a, identity)
		}
		return allowances[identity]
	}
	for _, i := range box.items {
		may := allowanceOf(q.principal(box.route, i))
		// A committed forward cannot be taken back, so the policy's author takes over those of a deleted identity. An
		// empty author does not, because nothing would be checked.
		if a.kind == state.Forward && q.policy.Author != "" && errors.Is(may.refused, ErrIdentityDeleted) {
			if author := allowanceOf(q.policy.Author); author.refused == nil {
				may = author
			}
		}
		hopeless := errors.Is(may.refused, ErrIdentityDeleted) || errors.Is(may.refused, ErrReservedTopic)
		switch {
		case hopeless && a.kind == state.Receipt:
			a.dropped, a.dropReason = append(a.dropped, q.outboxEntry(i.offset)), may.refused.Error()
		case may.left > 0 && (!i.keyed || !skipped[i.key]):
			may.left--
			a.entries, a.payers = append(a.entries, q.outboxEntry(i.offset)), append(a.payers, may)
			a.maxBytes = min(a.maxBytes, cmp.Or(may.Bytes, a.maxBytes))
		default:
			a.refused = cmp.Or(a.refused, may.refused)
			if i.keyed && a.kind == state.Forward {
				skipped[i.key] = true
			}
		}
		if len(a.entries) == maxOutboxRecords || len(a.dropped) == maxOutboxRecords {
			break
		}
	}
	return a
}

// allow checks the rights and the quota of an identity. Like a produce stream, a queue waits only for the debt that it
// finds first, because the identity's publishers may keep it in debt for ever.
func (q *queue) allow(a *admission, identity string) *allowance {
	may := &allowance{}
	if topic, _ := parseTarget(a.to); q.m.cfg.Authorize != nil && topic != "" && topic != protocol.DropDeadLetters {
		name := identity
		if a.kind == state.Forward {
			topic, name = expand(topic, q.m.cfg.TopicsWithPrefix), expand(identity, q.m.cfg.IdentitiesWithPrefix)
		}
		may.Quota, may.refused = q.m.cfg.Authorize(PublishRequest{a.kind, name, q.m.cfg.TopicName(q.tp.Topic), q.s.key.name, topic, a.byDefault})
	}
	if may.refused != nil {
		return may
	}
	if may.Charge != nil {
		debt := may.Charge(0, 0)
		if _, waits := q.outboxes.throttled[identity]; !waits {
			q.outboxes.throttled[identity] = time.Now().Add(debt)
		}
		if left := min(debt, time.Until(q.outboxes.throttled[identity])); left > 0 {
			a.retry = min(a.retry, left)
			return may
		}
		delete(q.outboxes.throttled, identity)
	}
	may.left = cmp.Or(may.Records, maxOutboxRecords)
	return may
}

// charge counts the batch of the first n messages against the quotas, its bytes in equal shares.
func (a *admission) charge(n, bytes int) {
	records := map[*allowance]int{}
	for _, payer := range a.payers[:n] {
		records[payer]++
	}
	for payer, share := range records {
		if payer.Charge != nil {
			payer.Charge(bytes*share/n, share)
		}
	}
}
