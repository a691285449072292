package queue

import (
	"context"

	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// The dead letters of a queue follow its policy, also while they wait. A job that has already failed in the topic which
// the policy names takes the detour to the default topic, or two topics could exchange it for ever. Each topic has
// a default topic of its own, so these close no circle by themselves.
var (
	deadLetterRoute = route{kind: state.DeadLetter}
	detourRoute     = route{kind: state.DeadLetter, to: "default"}
)

// DefaultDeadLetters provides the topic [protocol.DefaultDeadLetterTopic].
type DefaultDeadLetters interface {
	// Enabled reports whether all brokers know of that topic, and of [protocol.DropDeadLetters].
	Enabled() bool
	// Create creates it for a topic, unless it exists.
	Create(ctx context.Context, source protocol.TopicID) error
}

// keepsFailedJobs reports whether rejected and exhausted jobs become dead letters.
func (q *queue) keepsFailedJobs() bool {
	if q.policy.DeadLetterTo != "" {
		return q.policy.DeadLetterTo != protocol.DropDeadLetters
	}
	return q.m.hasDefaultDeadLetters(q.s.key.name) && q.m.cfg.DefaultDeadLetters.Enabled()
}

func (m *Manager) hasDefaultDeadLetters(subscription string) bool {
	return protocol.IsWorkQueue(subscription) && m.cfg.DefaultDeadLetters != nil
}

// leadsToDefault reports whether a route leads to the default dead-letter topic. It does not ask whether that is
// enabled, because a leader whose metadata lags must not drop the letters that its predecessor has left.
func (q *queue) leadsToDefault(r route) bool {
	byPolicy := r == deadLetterRoute && q.policy.DeadLetterTo == ""
	byDetour := r == detourRoute && q.policy.DeadLetterTo != protocol.DropDeadLetters
	return (byPolicy || byDetour) && q.m.hasDefaultDeadLetters(q.s.key.name)
}

// deadLetterTopic returns the destination of a route of dead letters. That is no valid name if they are to be dropped.
func (q *queue) deadLetterTopic(r route) string {
	source := q.m.cfg.TopicName(q.tp.Topic) // It is empty once the topic is deleted.
	switch {
	case q.leadsToDefault(r) && source != "":
		return protocol.DefaultDeadLetterTopic(source)
	case r == deadLetterRoute:
		return q.policy.DeadLetterTo
	}
	return ""
}

// createDefaultTopic gives an outbox its next turn once the default dead-letter topic exists.
func (q *queue) createDefaultTopic(ctx context.Context, t *transfer) {
	if err := q.m.cfg.DefaultDeadLetters.Create(ctx, q.tp.Topic); err != nil {
		q.retryOutbox(ctx, t, err)
		return
	}
	q.submit(func() {
		if ctx.Err() == nil {
			q.outboxes.endTransfer(t)
		}
	})
}

// reportedDeadLetterTopic returns the topic in which a user finds the dead letters of a queue, or "" if there is none.
func (q *queue) reportedDeadLetterTopic() string {
	q.mu.Lock()
	setting := q.storedPolicy.DeadLetterTo
	q.mu.Unlock()
	return q.m.deadLetterTopic(q.s.key, setting)
}

// DeadLetterTopic is Status.DeadLetterTo for a queue that does not run.
func (m *Manager) DeadLetterTopic(topic protocol.TopicID, subscription string, c state.Cursor) string {
	var policy wire.Policy
	if !c.Shared || c.Policy != "" && policy.Decode([]byte(c.Policy)) != nil {
		return ""
	}
	return m.deadLetterTopic(subscriptionKey{topic, subscription}, policy.DeadLetterTo)
}

func (m *Manager) deadLetterTopic(k subscriptionKey, setting string) string {
	switch {
	case protocol.NamesDeadLetterTopic(setting):
		return setting
	case setting != "" || !m.hasDefaultDeadLetters(k.name):
		return ""
	}
	name := protocol.DefaultDeadLetterTopic(m.cfg.TopicName(k.topic))
	if _, err := m.cfg.Publisher.Find(name, 0); err != nil {
		return ""
	}
	return name
}
