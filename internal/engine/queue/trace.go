package queue

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"github.com/trunkline/trunkline/internal/engine/history"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
	"github.com/trunkline/trunkline/protocol/batch"
	"github.com/trunkline/trunkline/protocol/wire"
)

// jobHistory is what the history tells of a message in one subscription. After a replay, it describes the latest run.
type jobHistory struct {
	end     history.Event // its Kind is 0 if the job has not ended
	failure string        // the reason of the last attempt that has failed
	next    attr.Position // of its dead letter or its forward
}

func (h *jobHistory) add(e history.Event) {
	if e.Kind == history.Copied {
		h.next = e.To
		return
	}
	if h.end.Kind != 0 {
		*h = jobHistory{}
	}
	if e.Kind.Ends() {
		h.end = e
	}
	h.failure = cmp.Or(e.Reason, h.failure)
}

// describe adds the history to a status that has its state.
func (h *jobHistory) describe(s *wire.MessageStatus) {
	switch ended := h.end.Kind != 0; {
	case s.State.Pending() && !ended:
		s.Reason = h.failure
	case !s.State.Pending() && ended:
		s.Outcome, s.EndedAt, s.Attempts, s.Reason = state.Outcome(h.end.Kind).String(), uint64(h.end.At), h.end.Attempts, h.failure
		if h.end.Kind == history.Forwarded {
			s.Outcome = wire.OutcomeForwarded
		}
	}
}

// readHistories returns the histories of messages by their offsets and subscriptions.
func readHistories(p Partition, offsets []protocol.Offset) (map[protocol.Offset]map[string]*jobHistory, error) {
	all := map[protocol.Offset]map[string]*jobHistory{}
	if len(offsets) == 0 {
		return all, nil
	}
	return all, p.SearchHistory(&history.Query{Offsets: offsets}, func(subscription string, e history.Event) bool {
		if all[e.Offset] == nil {
			all[e.Offset] = map[string]*jobHistory{}
		}
		if all[e.Offset][subscription] == nil {
			all[e.Offset][subscription] = &jobHistory{}
		}
		all[e.Offset][subscription].add(e)
		return true
	})
}

// addOutcomes completes the statuses of a look-up, which are in the order of their offsets.
func addOutcomes(p Partition, statuses []wire.MessageStatus) error {
	var offsets []protocol.Offset
	for _, s := range statuses {
		if s.Code == 0 && (s.Attempts > 0 || !s.State.Pending()) {
			offsets = append(offsets, s.Offset)
		}
	}
	histories, err := readHistories(p, slices.Compact(offsets))
	for n, s := range statuses {
		if h := histories[s.Offset][s.Subscription]; h != nil && s.Code == 0 {
			h.describe(&statuses[n])
		}
	}
	return err
}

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
func (t *tracer) statuses(o protocol.Offset, live []wire.MessageStatus, histories map[string]*jobHistory) ([]wire.MessageStatus, error) {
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
	byName := map[string]wire.MessageStatus{}
	for name, cursor := range t.exclusive {
		if record != nil && o < cursor {
			byName[name] = wire.MessageStatus{State: wire.MessageFinished}
		} else if record != nil {
			byName[name] = wire.MessageStatus{State: wire.MessageReady}
		}
	}
	for _, s := range live {
		byName[s.Subscription] = s
	}
	for name, h := range histories {
		if s, known := byName[name]; t.covers(name) && (known || h.end.Kind != 0) {
			byName[name] = t.withHistory(s, h)
			appendedAt = cmp.Or(h.end.AppendedAt, appendedAt)
		}
	}
	if len(byName) == 0 && record == nil {
		return refuse(protocol.CodeMessageNotFound, "the partition has neither the message nor an outcome of it: they were removed, or never existed")
	}
	if len(byName) == 0 { // It waits for a subscription that selects it.
		byName[""] = wire.MessageStatus{State: wire.MessageReady}
	}
	all := make([]wire.MessageStatus, 0, len(byName))
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		s := byName[name]
		s.Offset, s.Subscription, s.AppendedAt = o, name, uint64(appendedAt)
		all = append(all, s)
	}
	return all, nil
}

// withHistory completes a status, whose state is unknown if its record or its subscription is gone.
func (t *tracer) withHistory(s wire.MessageStatus, h *jobHistory) wire.MessageStatus {
	if s.State == wire.MessageUnknown {
		s.State = wire.MessageFinished
		if state.Outcome(h.end.Kind) == state.Cancelled {
			s.State = wire.MessageCancelled
		}
	}
	h.describe(&s)
	if s.Outcome != "" && h.next.Topic != 0 {
		s.Next = &wire.MessagePosition{Topic: h.next.Topic, Partition: h.next.Partition, Offset: h.next.Offset, TopicName: t.m.cfg.TopicName(h.next.Topic)}
	}
	return s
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
