package queue

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// tracer answers one request for a trace.
type tracer struct {
	messageRequest
	m         *Manager
	p         Partition
	cache     batchCache
	exclusive map[string]protocol.Offset // the cursors of those subscriptions
}

// trace is a look-up that also covers exclusive subscriptions, deleted ones, and messages whose records are removed.
func (m *Manager) trace(ctx context.Context, r messageRequest) (*wire.MessageStatuses, error) {
	tp := protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition}
	p, lost, err := m.ledPartition(tp)
	if err != nil {
		return nil, err
	}
	t := &tracer{messageRequest: r, m: m, p: p, cache: batchCache{p: p}, exclusive: map[string]protocol.Offset{}}
	var shared []string
	for name, c := range p.Cursors() {
		switch {
		case !t.covers(name) || protocol.IsGroupQueue(name):
		case c.Shared:
			shared = append(shared, name)
		default:
			t.exclusive[name] = c.Offset
		}
	}
	live, offsets, err := t.lookUp(ctx, tp, lost, shared)
	if err != nil {
		return nil, err
	}
	// The history is read after the states, so that it has the outcome of each job that they show as finished.
	histories, err := readHistories(p, offsets)
	if err != nil {
		return nil, err
	}
	out := &wire.MessageStatuses{}
	for _, o := range offsets {
		statuses, err := t.statuses(o, live[o], histories[o])
		if err != nil {
			return nil, err
		}
		if len(out.Statuses) > 0 && len(out.Statuses)+len(statuses) > wire.MaxMessageStatuses {
			break
		}
		out.Statuses = append(out.Statuses, statuses[:min(len(statuses), wire.MaxMessageStatuses)]...)
	}
	return out, nil
}

func (r messageRequest) covers(subscription string) bool {
	return r.Subscription == "" || r.Subscription == subscription
}

// lookUp returns the states of messages in the shared subscriptions that select them, and the offsets that it has served.
func (t *tracer) lookUp(
	ctx context.Context, tp protocol.TopicPartition, lost <-chan struct{}, names []string,
) (map[protocol.Offset][]wire.MessageStatus, []protocol.Offset, error) {
	if len(names) == 0 {
		return nil, t.Offsets, nil
	}
	queues, err := t.m.queuesOf(tp, t.p, lost, names)
	if err != nil {
		return nil, nil, err
	}
	results, err := serveOffsets(ctx, queues, messageRequest{ManageMessages: &wire.ManageMessages{Action: wire.ActionLookUp, Offsets: t.Offsets}})
	if err != nil {
		return nil, nil, err
	}
	live := map[protocol.Offset][]wire.MessageStatus{}
	for _, r := range slices.Concat(results...) {
		if r.Code == 0 && !r.unselected {
			live[r.Offset] = append(live[r.Offset], r.MessageStatus)
		}
	}
	return live, t.Offsets[:len(results[0])], nil
}

// record returns the record at an offset and its append time. The record is nil if the log has none.
func (t *tracer) record(o protocol.Offset) (*batch.Record, int64, error) {
	inLog := func() bool {
		start, end := t.p.Bounds()
		return start <= o && o < end
	}
	if !inLog() {
		return nil, 0, nil
	}
	b, err := t.cache.get(o)
	switch {
	case err == nil && b != nil:
		return b.record(o), b.header.AppendTime, nil
	case inLog():
		return nil, 0, protocol.Errorf(protocol.CodeUnavailable, "the record at offset %d cannot be read: try again", o)
	}
	return nil, 0, nil
}

// statuses returns at least one status for a message, in the order of the subscriptions' names.
func (t *tracer) statuses(o protocol.Offset, live []wire.MessageStatus, histories map[string]jobHistory) ([]wire.MessageStatus, error) {
	record, appendedAt, err := t.record(o)
	if err != nil {
		return nil, err
	}
	refuse := func(code protocol.Code, why string) ([]wire.MessageStatus, error) {
		return []wire.MessageStatus{{Offset: o, Subscription: t.Subscription, Code: code, Message: why}}, nil
	}
	switch {
	case t.allow == nil:
	case record == nil:
		return refuse(protocol.CodeMessageNotFound, "retention has removed the message, or it never existed: only a consumer can see an outcome without it")
	case !t.allow(record):
		return refuse(protocol.CodeForbidden, notPublisher)
	}
	states := t.states(o, record, live)
	for name := range histories {
		if _, known := states[name]; !known && t.covers(name) { // Its record or its subscription is gone.
			states[name] = wire.MessageStatus{}
		}
	}
	var all []wire.MessageStatus
	for _, name := range slices.Sorted(maps.Keys(states)) {
		all = append(all, t.runs(name, states[name], histories[name])...)
		appendedAt = cmp.Or(histories[name].latest().end.AppendedAt, appendedAt)
	}
	_, stable := t.p.Bounds()
	switch {
	case len(all) > 0:
	case stable <= o && o < t.p.End():
		all = append(all, wire.MessageStatus{State: wire.MessageReady, Reason: "it waits for an open transaction to end"})
	case record == nil:
		return refuse(protocol.CodeMessageNotFound, "the partition has neither the message nor an outcome of it: they were removed, or never existed")
	case t.Subscription != "":
		return refuse(protocol.CodeNotFound, "the topic has no subscription of that name, or the message is not for it")
	default:
		all = append(all, wire.MessageStatus{State: wire.MessageReady, Reason: "no subscription selects it"})
	}
	for n := range all {
		all[n].Offset, all[n].AppendedAt = o, uint64(appendedAt)
	}
	return all, nil
}

// states returns the present state of a message in each subscription that selects it. The record may be nil.
func (t *tracer) states(o protocol.Offset, record *batch.Record, live []wire.MessageStatus) map[string]wire.MessageStatus {
	states := map[string]wire.MessageStatus{}
	for name, cursor := range t.exclusive {
		switch {
		case record == nil || !attr.IsFor(record.Headers, name):
		case o < cursor:
			states[name] = wire.MessageStatus{State: wire.MessageFinished}
		default:
			states[name] = wire.MessageStatus{State: wire.MessageReady}
		}
	}
	for _, s := range live {
		if s.State == wire.MessageFinished { // It is shown only if the history has no outcome.
			s.Reason = "the queue began after it, or has not kept its outcome"
		}
		states[s.Subscription] = s
	}
	return states
}

// runs returns a status for each outcome of a message in a subscription, and then its present one unless that adds nothing.
func (t *tracer) runs(subscription string, present wire.MessageStatus, h jobHistory) (all []wire.MessageStatus) {
	for _, r := range h {
		if !r.ended() {
			continue
		}
		s := wire.MessageStatus{Subscription: subscription}
		r.describeEnd(&s)
		if to := r.next; to.Topic != 0 {
			s.Next = &wire.MessagePosition{Topic: to.Topic, Partition: to.Partition, Offset: to.Offset, TopicName: t.m.cfg.TopicName(to.Topic)}
		}
		all = append(all, s)
	}
	if present.State.Pending() || len(all) == 0 && present.State != wire.MessageUnknown {
		present.Subscription = subscription
		h.describeWait(&present)
		all = append(all, present)
	}
	return all
}

// findKey returns the offsets of the finished jobs with a key, whose records may be removed. If they are more than
// wire.MaxMessageOffsets, it returns that many.
func (m *Manager) findKey(r *wire.ManageMessages) (*wire.MessageStatuses, error) {
	p, _, err := m.ledPartition(protocol.TopicPartition{Topic: r.Topic, Partition: r.Partition})
	if err != nil {
		return nil, err
	}
	query := history.Query{
		KeyHash: history.HashKey(string(r.Search.Key)),
		Since:   int64(min(r.Search.Since, math.MaxInt64)), Until: int64(min(r.Search.Until, math.MaxInt64)),
	}
	found := map[protocol.Offset]int64{}
	err = p.SearchHistory(&query, func(subscription string, e history.Event) bool {
		if (messageRequest{ManageMessages: r}).covers(subscription) {
			found[e.Offset] = e.AppendedAt
		}
		return len(found) < wire.MaxMessageOffsets
	})
	out := &wire.MessageStatuses{}
	for _, o := range slices.Sorted(maps.Keys(found)) {
		out.Statuses = append(out.Statuses, wire.MessageStatus{Offset: o, AppendedAt: uint64(found[o])})
	}
	return out, err
}
