package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline/trunkline/internal/xslices"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

const (
	// MaxTracedMessages is how many messages [Client.TraceKey] finds at most.
	MaxTracedMessages = 1000
	// maxTraceDepth is how many forwards, dead letters and resends in a row a trace follows.
	maxTraceDepth = 100
)

// OutcomeForwarded is the MessageStatus.Outcome of a job that was sent to another topic. No receipt has it.
const OutcomeForwarded = wire.OutcomeForwarded

// MessageTrace tells what has happened to a message.
type MessageTrace struct {
	ID         MessageID
	AppendedAt time.Time // when the brokers stored it; zero if that is not known any more
	// Steps has the message in each subscription, and once more for each replay. The steps of a forward or a dead letter
	// follow the one that has made it.
	Steps []TraceStep
}

// TraceStep describes a message, or a copy of it, in one subscription. The subscription is empty if none selects the
// copy, or if Err says why it cannot be traced. An exclusive subscription knows only [MessageReady] and [MessageFinished].
type TraceStep struct {
	MessageStatus
	Topic string    // empty if the topic is deleted, or the client may not see it
	Next  MessageID // of the forward or the dead letter, once it has arrived; otherwise zero
}

// TraceMessage returns the state or the outcome of a message in each subscription, and follows its forwards, dead
// letters and resends. Brokers keep outcomes for a day by default, even if they have removed the record. It fails with
// [ErrMessageNotFound] if they have neither, and otherwise like [Client.LookUpMessage]. A client that may only publish
// can trace its own message only while the record exists. [InSubscription] applies to the first topic.
func (c *Client) TraceMessage(ctx context.Context, topic string, id MessageID, opts ...MessageOption) (MessageTrace, error) {
	traces, err := c.trace(ctx, topic, []MessageID{id}, opts)
	if err != nil {
		return MessageTrace{}, err
	}
	if err := traces[0].Steps[0].Err; err != nil {
		return MessageTrace{}, fmt.Errorf("trunkline: trace %s: %w", id, err)
	}
	return traces[0], nil
}

// TraceKey is [Client.TraceMessage] for the messages with a key that the brokers have stored from since to until, oldest
// first. A zero time means no bound. It needs the right to read the topic, and fails with [ErrLimitExceeded] if there are
// more than [MaxTracedMessages].
func (c *Client) TraceKey(ctx context.Context, topic, key string, since, until time.Time, opts ...MessageOption) ([]MessageTrace, error) {
	if !until.IsZero() && until.Before(since) {
		return nil, protocol.Errorf(protocol.CodeInvalidRequest, "the span of time ends before it begins")
	}
	search := &keySearch{c: c, topic: topic, found: map[MessageID]uint64{}}
	search.MessageSearch = wire.MessageSearch{Key: []byte(key), Since: uint64(max(0, millis(since))), Until: math.MaxInt64}
	if !until.IsZero() {
		search.Until = uint64(max(0, until.UnixMilli()))
	}
	ids, err := search.run(ctx, opts)
	if err != nil {
		return nil, fmt.Errorf("trunkline: trace a key of %q: %w", topic, c.closedOr(err))
	}
	traces, err := c.trace(ctx, topic, ids, opts)
	// A message that was resent has a second record with the key, which is already a step of its trace.
	copies := map[MessageID]bool{}
	for _, t := range traces {
		for _, s := range t.Steps {
			copies[s.Next] = true
		}
	}
	traces = slices.DeleteFunc(traces, func(t MessageTrace) bool { return copies[t.ID] })
	isElsewhere := func(t MessageTrace) bool { return errors.Is(t.Steps[0].Err, ErrNotFound) } // than in the named subscription
	if len(traces) > 0 && xslices.Count(traces, isElsewhere) == len(traces) {
		return nil, fmt.Errorf("trunkline: trace a key of %q: %w", topic, traces[0].Steps[0].Err)
	}
	return slices.DeleteFunc(traces, isElsewhere), err
}

// keySearch finds the messages with a key. The log has those that have not ended, and the outcomes those that retention
// has removed from it.
type keySearch struct {
	wire.MessageSearch
	c     *Client
	topic string

	mu    sync.Mutex
	found map[MessageID]uint64 // their append times; guarded by mu
}

func (s *keySearch) run(ctx context.Context, opts []MessageOption) ([]MessageID, error) {
	t, err := s.c.cluster.CurrentTopic(ctx, s.topic) // an outdated copy could lack partitions
	if err != nil {
		return nil, err
	}
	defer s.c.cluster.Release(s.topic)
	r := wire.ManageMessages{Topic: t.ID, Action: wire.ActionFindKey, Search: &s.MessageSearch}
	for _, o := range opts {
		o(&r)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(managedPartitions)
	for p := range protocol.Partition(len(t.Partitions)) {
		group.Go(func() error {
			// In this order, no message is missed that ends and is removed meanwhile.
			if err := s.searchLog(ctx, p); err != nil {
				return err
			}
			return s.searchOutcomes(ctx, r, p)
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return slices.SortedFunc(maps.Keys(s.found), func(a, b MessageID) int {
		return cmp.Or(cmp.Compare(s.found[a], s.found[b]), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	}), nil
}

func (s *keySearch) add(id MessageID, appendedAt uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.found[id] = appendedAt
	if len(s.found) > MaxTracedMessages {
		return protocol.Errorf(protocol.CodeLimitExceeded, "more than %d messages have the key: choose a shorter span of time", MaxTracedMessages)
	}
	return nil
}

func (s *keySearch) searchLog(ctx context.Context, p protocol.Partition) error {
	start := Earliest()
	if s.Since > 0 {
		start = AtTime(time.UnixMilli(int64(s.Since)))
	}
	r, err := s.c.Reader(ctx, s.topic, ReadPartitions(p), StartAt(start), StopAtEnd(), WithKeys(Key(string(s.Key))), OnGap(func(Gap) {}))
	if err != nil {
		return err
	}
	defer r.Close(ctx) //nolint:errcheck // A reader has nothing to lose.
	for {
		m, err := r.Receive(ctx)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		at := uint64(m.AppendTime.UnixMilli())
		if at > s.Until {
			return nil
		}
		if err := s.add(m.ID(), at); err != nil {
			return err
		}
	}
}

func (s *keySearch) searchOutcomes(ctx context.Context, r wire.ManageMessages, p protocol.Partition) error {
	r.Partition = p
	resp, err := s.c.cluster.DoOnLeader(ctx, protocol.TopicPartition{Topic: r.Topic, Partition: p}, &wire.Request{ManageMessages: &r})
	if err != nil {
		return err
	}
	for _, status := range cmp.Or(resp.ManageMessages, &wire.MessageStatuses{}).Statuses {
		if err := s.add(MessageID{r.Topic, p, status.Offset}, status.AppendedAt); err != nil {
			return err
		}
	}
	return nil
}

// traceSteps has the steps of messages and of all their copies.
type traceSteps map[MessageID][]TraceStep

// trace asks for all messages, then for all their copies, and so on.
func (c *Client) trace(ctx context.Context, topic string, ids []MessageID, opts []MessageOption) ([]MessageTrace, error) {
	steps := traceSteps{}
	for depth, next := 0, map[string][]MessageID{topic: ids}; len(next) > 0; depth++ {
		current := next
		next = map[string][]MessageID{}
		for topic, ids := range current {
			statuses, err := c.manageMessages(ctx, topic, ids, wire.ManageMessages{Action: wire.ActionTrace}, opts)
			endsHere := errors.Is(err, ErrForbidden) || errors.Is(err, ErrTopicNotFound)
			if err != nil && (depth == 0 || !endsHere) {
				return nil, err
			} else if err != nil {
				steps.end(topic, err, ids...)
				continue
			}
			for _, s := range statuses {
				steps.add(topic, s, depth, next)
			}
		}
		opts = nil
	}
	traces := make([]MessageTrace, len(ids))
	for n, id := range ids {
		traces[n] = MessageTrace{ID: id, Steps: steps.from(id, map[MessageID]bool{})}
		if at := steps[id][0].appendedAt; at != 0 {
			traces[n].AppendedAt = time.UnixMilli(int64(at))
		}
	}
	return traces, nil
}

// end gives messages one step that says why they cannot be traced.
func (t traceSteps) end(topic string, why error, ids ...MessageID) {
	for _, id := range ids {
		t[id] = []TraceStep{{Topic: topic, MessageStatus: MessageStatus{ID: id, Err: why}}}
	}
}

// add adds a step, and puts the copy that it has made into next, unless that is known already.
func (t traceSteps) add(topic string, s MessageStatus, depth int, next map[string][]MessageID) {
	step := TraceStep{MessageStatus: s, Topic: topic}
	if to := s.next; to != nil {
		step.Next = MessageID{to.Topic, to.Partition, to.Offset}
		switch {
		case t[step.Next] != nil:
		case to.TopicName == "":
			t.end("", protocol.Errorf(protocol.CodeTopicNotFound, "its topic is deleted, or the client may not see it"), step.Next)
		case depth == maxTraceDepth:
			t.end(to.TopicName, protocol.Errorf(protocol.CodeLimitExceeded, "the trace is too long: trace this ID for the rest"), step.Next)
		default:
			next[to.TopicName] = append(next[to.TopicName], step.Next)
		}
	}
	t[s.ID] = append(t[s.ID], step)
}

// from returns the steps of a message, each followed by those of its copy.
func (t traceSteps) from(id MessageID, seen map[MessageID]bool) (steps []TraceStep) {
	if seen[id] {
		return nil
	}
	seen[id] = true
	for _, s := range t[id] {
		steps = append(append(steps, s), t.from(s.Next, seen)...)
	}
	return steps
}
