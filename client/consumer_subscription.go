package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// RebalanceKind says what happened to a partition.
type RebalanceKind uint8

// The kinds of rebalance events.
const (
	// Assigned: this consumer is the active one; records follow.
	Assigned RebalanceKind = 1
	// Revoking: no more records will be handed out; those that were may be acknowledged within Grace.
	Revoking RebalanceKind = 2
	// Released: the partition was given back in order; acknowledgements from now on are dropped.
	Released RebalanceKind = 3
	// Lost: the partition was taken; acknowledgements from now on are dropped, and those that were not
	// committed yet may be lost, so that another consumer receives these records again.
	Lost RebalanceKind = 4
	// Resumed: this consumer goes on after its stream was lost, or its partition's leader. What it was handed out may
	// still be acknowledged. An Activation that is more than one above the last says that another consumer may have had the
	// partition in between, and may have been handed some of the same records.
	Resumed RebalanceKind = 5
)

// String returns the kind's name.
func (k RebalanceKind) String() string {
	switch k {
	case Assigned:
		return "assigned"
	case Revoking:
		return "revoking"
	case Released:
		return "released"
	case Lost:
		return "lost"
	case Resumed:
		return "resumed"
	}
	return fmt.Sprintf("rebalance(%d)", uint8(k))
}

// Rebalance is told to OnRebalance.
type Rebalance struct {
	Kind       RebalanceKind
	Partition  protocol.Partition
	Activation protocol.Activation
	From       protocol.Offset // Assigned, Resumed: the next record's offset
	Grace      time.Duration   // Revoking
	Unacked    int             // records handed out and not acknowledged
}

// Gap is told to OnGap: records From to To-1 are gone by retention.
type Gap struct {
	Partition protocol.Partition
	From, To  protocol.Offset
}

// Subscription is one consumer of a durable subscription. All its methods may be called from any
// goroutine; messages of one partition are in order for one that receives alone.
//
// Each partition is handed out to one consumer of the subscription at a time, in offset order, beginning
// behind the last committed acknowledgement. What a consumer was given and did not get committed before
// it lost the partition, another one is given again (at least once). A consumer that merely loses a
// connection, or whose broker dies, goes on where it was: it is not given a record twice.
type Subscription struct{ s *consumer }

// Subscribe joins a subscription, and creates it if it is new. With StartAt(Latest()) or AtOffsets it
// returns when every partition's position is fixed: what is published after that is delivered. Otherwise it
// returns at once and joins in the background. Partitions that are added to the topic later begin with their
// first record.
func (c *Client) Subscribe(
	ctx context.Context, topic, subscription string, opts ...SubscribeOption,
) (*Subscription, error) {
	cfg := defaultConsume()
	for _, o := range opts {
		o.applySubscribe(&cfg)
	}
	if cfg.consumer == "" {
		cfg.consumer = "c-" + strings.ToLower(rand.Text())
	}
	if err := cfg.validate(subscription); err != nil {
		return nil, fmt.Errorf("trunkline: subscribe: %w", err)
	}
	t, err := c.cluster.Topic(ctx, topic)
	if err != nil {
		return nil, fmt.Errorf("trunkline: subscribe: %w", c.explainNotFound(ctx, err, protocol.RoleConsume, topic, subscription))
	}
	defer c.cluster.Release(topic)
	if err := c.checkStartOffsets(ctx, topic, subscription, len(t.Partitions), cfg.start); err != nil {
		return nil, fmt.Errorf("trunkline: subscribe: %w", err)
	}
	s := &Subscription{newConsumer(c, topic, t.ID, subscription, cfg)}
	if !c.register(s, topic) {
		return nil, ErrClosed
	}
	parts := s.s.subscribe(len(t.Partitions))
	if cfg.start.fixed() {
		if err := s.s.awaitOpened(ctx, parts); err != nil {
			expired, stop := context.WithCancel(context.Background())
			stop()
			_ = s.Close(expired)
			return nil, fmt.Errorf("trunkline: subscribe: %w", err)
		}
	}
	return s, nil
}

// checkStartOffsets returns ErrOffsetOutOfRange if a new subscription is to begin behind the end of a partition. It asks before any partition is
// joined: those where the start fits would keep it, and a second attempt with another start would miss their records without a word.
func (c *Client) checkStartOffsets(ctx context.Context, topic, subscription string, partitions int, start Start) error {
	each := map[protocol.Partition]protocol.Offset{}
	for i := range protocol.Partition(partitions) {
		if s := start.of(i); s.kind == startOffset {
			each[i] = protocol.Offset(s.value)
		}
	}
	if len(each) == 0 {
		return nil
	}
	looking, cancel := context.WithTimeout(ctx, brokerTimeout) // a partition without a leader is no reason to wait
	defer cancel()
	r, err := c.Reader(looking, topic, StartAt(AtOffsets(each)), WithCredit(1))
	if err == nil {
		return r.Close(looking)
	}
	if !errors.Is(err, ErrOffsetOutOfRange) {
		return nil
	}
	known, unknown := c.Admin().Subscriptions(ctx, topic)
	if unknown != nil || slices.ContainsFunc(known, func(s SubscriptionState) bool { return s.Subscription == subscription }) {
		return nil // the start does not count
	}
	return err
}

// Receive returns the next message, taking partitions in turn batch by batch. It waits until there is
// one, ctx ends, the subscription is closed (ErrClosed) or cannot go on (for example ErrTopicNotFound).
// An *UnreadableError tells of records that it has passed: the next call goes on behind them. The message's bytes may be kept; they share memory
// with their batch.
func (s *Subscription) Receive(ctx context.Context) (*Message, error) { return s.s.receive(ctx) }

// Messages iterates over Receive. An error is yielded once and ends it, but for an *UnreadableError; Close ends it without one.
func (s *Subscription) Messages(ctx context.Context) iter.Seq2[*Message, error] {
	return messages(ctx, s.s.receive)
}

// Ack acknowledges messages, in any order: what gets committed, soon after, is the end of the contiguous
// acknowledged prefix of each partition. Messages of a partition that was lost or released since they
// were handed out are ignored, OnRebalance has told so. Ack does not wait; see Commit.
func (s *Subscription) Ack(messages ...*Message) error {
	s.s.mu.Lock()
	defer s.s.mu.Unlock()
	if s.s.err != nil {
		return s.s.err
	}
	for _, m := range messages {
		t := m.assignment
		if t == nil || t.f.s != s.s {
			return errors.New("trunkline: ack: the message is not from this subscription")
		}
		if t.ended {
			continue
		}
		full := t.win.Unacked() >= s.s.cfg.maxUnacked
		grew := t.win.Ack(m.Offset)
		if full {
			s.s.offer(t.f.partitionConsumer)
		}
		t.f.acked(grew)
	}
	return nil
}

// Assigned lists the partitions that this consumer is the active one of, and that are connected.
func (s *Subscription) Assigned() []protocol.Partition { return s.s.assigned() }

// Consumer returns the consumer's name.
func (s *Subscription) Consumer() string { return s.s.cfg.consumer }

// Close stops handing out, commits what was acknowledged until ctx ends, gives the partitions back so
// that others get them at once, and leaves no goroutine. A ctx that has ended leaves it a second for that. It returns the commit's error. Another call waits for
// the first, and ends its commit when its own ctx ends.
func (s *Subscription) Close(ctx context.Context) error {
	ctx, cancel := closeContext(ctx)
	defer cancel()
	defer s.s.c.unregister(s)
	return s.s.close(ctx, s.Commit)
}

// Fetch returns up to most messages: it waits for one, as Receive does, and adds those that are at hand.
func (s *Subscription) Fetch(ctx context.Context, most int) ([]*Message, error) {
	return s.s.fetch(ctx, most)
}

// pendingCommit is what one call of Commit waits for.
type pendingCommit struct {
	s       *consumer
	targets []commitTarget // not decided yet
	lost    bool           // something was acknowledged and will not be committed
}

// commitTarget is how far a turn is to be committed.
type commitTarget struct {
	t  *assignment
	to protocol.Offset
}

// Commit waits until everything acknowledged before the call, and contiguous, is committed on a majority.
// It returns ErrPartitionLost if some of it can not be any more, because the partition went to another
// consumer first. It does so when the rest is committed, and tells each loss once, also one from before the
// call.
func (s *Subscription) Commit(ctx context.Context) error {
	c := s.s.beginCommit()
	for {
		changed := c.poll()
		switch {
		case len(c.targets) > 0:
		case c.lost:
			return ErrPartitionLost
		default:
			return nil
		}
		select {
		case <-changed:
		case <-s.s.ctx.Done():
			return c.abortError(context.Cause(s.s.ctx))
		case <-ctx.Done():
			return c.abortError(contextErr(ctx))
		}
	}
}

// beginCommit has everything committed that is acknowledged, and returns what that is.
func (s *consumer) beginCommit() *pendingCommit {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := &pendingCommit{s: s}
	for _, pc := range s.partitions {
		f := pc.mode.(*subscriptionPartition)
		c.lost = c.lost || f.lost != 0
		f.lost = 0
		for _, t := range []*assignment{f.assignment, f.last} {
			if t != nil && t.win.Prefix() > t.committed {
				c.targets = append(c.targets, commitTarget{t, t.win.Prefix()})
				f.ackNow = true
				f.wakeWriter()
			}
		}
	}
	return c
}

// poll takes out the targets that are decided and returns what is closed when there is news of the others.
func (c *pendingCommit) poll() <-chan struct{} {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.targets = slices.DeleteFunc(c.targets, func(x commitTarget) bool {
		committed := x.t.committed >= x.to
		if !committed && x.t.final {
			c.lost = true
			if f := x.t.f; f.lost == x.t.activation {
				f.lost = 0
			}
		}
		return committed || x.t.final
	})
	return c.s.changed
}

// abortError is the error of a commit that ends before everything is decided.
func (c *pendingCommit) abortError(cause error) error {
	if c.lost {
		return fmt.Errorf("trunkline: commit: %w (%w)", cause, ErrPartitionLost)
	}
	return fmt.Errorf("trunkline: commit: %w", cause)
}
