package queue

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/internal/engine/state"
	"github.com/trunkline/trunkline/internal/engine/topicrules"
	"github.com/trunkline/trunkline/internal/injected"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// discardTime is how long one request discards messages. It is shorter than clients wait for an answer, and they repeat
// the request.
const discardTime = 1500 * time.Millisecond

// AtomicPartition is a Partition whose cursors an administrator can change.
type AtomicPartition interface {
	Partition
	// QueueStats counts the messages of a shared subscription, as far as they are applied here.
	QueueStats(subscription string) (state.QueueStats, bool)
}

// RecordChanges change the subscription's record in the registry before its cursor changes.
type RecordChanges struct{ Remove, Unshare func() error }

// AlterCursor deletes, unshares or moves one cursor, and reports the change in done. The caller keeps consumers and
// workers off the partition meanwhile.
func (m *Manager) AlterCursor(
	ctx context.Context, part AtomicPartition, r *wire.AlterSubscription, record RecordChanges, change *wire.AlterCursor, done *wire.AlteredCursor,
) error {
	start, _ := part.Bounds()
	cur, existed := part.Cursor(r.Subscription)
	done.Existed = existed
	if existed {
		done.From = max(cur.Offset, start)
	}
	if change.Delete {
		if r.DryRun {
			return nil
		}
		if stats, _ := part.QueueStats(r.Subscription); stats.Letters > 0 && !change.Discard {
			return errOutputsPending(stats.Letters)
		}
		if err := record.Remove(); err != nil || !existed {
			return err
		}
		_, err := part.Do(ctx, state.CursorDelete(r.Subscription))
		return err
	}
	if change.Exclusive {
		stats, shared := part.QueueStats(r.Subscription)
		done.To, done.Again = done.From, stats.Final
		if stats.Letters > 0 {
			return errOutputsPending(stats.Letters)
		}
		if r.DryRun {
			return nil
		}
		if err := record.Unshare(); err != nil || !shared {
			return err
		}
		closed, err := part.Do(ctx, state.QueueClose(r.Subscription))
		done.Again = closed.B
		return err
	}
	return m.seekCursor(ctx, seek{r, change, part, done})
}

// errOutputsPending refuses a change that would lose dead letters or receipts.
func errOutputsPending(messages uint64) error {
	return protocol.Errorf(protocol.CodeUnavailable,
		"the dead letters or receipts of %d messages have not been sent yet, and would be lost: "+
			"check their topics, or give them up with `subscription delete --drop-unsent`", messages)
}

// seek is a request to move one cursor, which the caller has reserved.
type seek struct {
	*wire.AlterSubscription
	*wire.AlterCursor
	part AtomicPartition
	done *wire.AlteredCursor // To begins as the requested position
}

func (m *Manager) seekCursor(ctx context.Context, s seek) (err error) {
	start, _ := s.part.Bounds()
	to := min(protocol.Offset(s.To.Value), s.part.End())
	if s.To.Kind != wire.FromOffset {
		if to, err = m.cfg.ResolveOffset(s.part, s.To); err != nil {
			return err
		}
	}
	s.done.To = max(to, start)
	if !s.done.Existed && !s.DryRun {
		if err := m.openForSeek(ctx, s); err != nil {
			return err
		}
	}
	switch q, shared := s.part.Queue(s.Subscription); {
	case !shared:
		return seekExclusive(ctx, s)
	case s.Skip:
		return m.skipQueue(ctx, s, q)
	default:
		if err := m.checkReplayOrder(s, q); err != nil {
			return err
		}
		err = replayQueue(ctx, s, q)
		if s.done.Kept > 0 && !s.DryRun { // clients take the result of a dry run as the position to ask for
			s.done.To = s.done.From
		}
		return err
	}
}

// openForSeek gives a shared subscription its cursor on a partition that none of its workers has reached yet. The seek
// would otherwise create an exclusive one there.
func (m *Manager) openForSeek(ctx context.Context, s seek) error {
	if m.cfg.Registry == nil {
		return nil
	}
	policy, shared := m.cfg.Registry.Policy(ctx, s.Topic, s.Subscription)
	if !shared {
		return nil
	}
	tp := protocol.TopicPartition{Topic: s.Topic, Partition: s.Partition}
	from := wire.From{Kind: wire.FromOffset, Value: uint64(s.done.To)}
	if err := m.Ensure(ctx, tp, s.Subscription, from, policy); err != nil {
		return err
	}
	cur, _ := s.part.Cursor(s.Subscription) // An added partition begins at its first record.
	s.done.From = cur.Offset
	return nil
}

// seekExclusive moves or creates an exclusive subscription. Only the records of an explicit skip count as handled, and
// not even those if the consumer has key filters, because they may be meant for another subscription.
func seekExclusive(ctx context.Context, s seek) error {
	cur, existed := s.part.Cursor(s.Subscription)
	if s.Skip && existed && s.done.To < s.done.From { // the consumer has got further by itself
		s.done.To = s.done.From
		return nil
	}
	if s.DryRun || existed && s.done.To == cur.Offset {
		return nil
	}
	var ops []state.Op
	if s.Skip && existed && cur.Filtered == 0 {
		ops = append(ops, state.MarkHandled(offsetset.Range(cur.Offset, s.done.To)))
	}
	moved, err := s.part.DoAtomic(ctx, append(ops, state.CursorSeek(s.Subscription, s.done.To)...)...)
	s.done.To = moved.Activated().Offset
	// The seek has replaced the cursor, and the next seek must know of the filters too.
	if err == nil && cur.Filtered != 0 {
		_, err = s.part.Do(ctx, state.CursorAckFiltered(s.Subscription, moved.Activated().Activation, 0, offsetset.Set{}))
	}
	return err
}

// gaps returns the offsets that are final although they never had a message.
func (s seek) gaps() *offsetset.Set {
	var all offsetset.Set
	for _, g := range s.part.Gaps() {
		all.AddRange(g.From, g.To)
	}
	return &all
}

// unfinished counts the messages that the seek would pass.
func (s seek) unfinished(q *state.Queue) uint64 {
	all, _ := q.Unfinished(s.done.To)
	return all.CountFrom(s.done.From)
}

// skipQueue discards the unfinished messages before the position. The others keep their state, so a repeat changes
// nothing.
//
// A queue's cursor rests at its oldest unfinished message. An offset from which an operator wants to replay may
// therefore lie ahead of it, and clients take that for a skip.
func (m *Manager) skipQueue(ctx context.Context, s seek, q *state.Queue) error {
	_, stable := s.part.Bounds()
	s.done.To = max(min(s.done.To, stable), s.done.From)
	waiting := s.unfinished(q)
	// Clients of earlier releases cannot confirm, but must be able to shift by one. They ask for the next offset in a
	// dry run, and then for the position that it has returned.
	shiftsByOne := waiting == 1 && (!s.DryRun || s.done.To == s.done.From+1)
	mayMeanReplay := waiting > 0 && q.FinalCountFrom(s.done.To) > s.gaps().CountFrom(s.done.To)
	if mayMeanReplay && !s.Discard && !shiftsByOne {
		return protocol.Errorf(protocol.CodeInvalidRequest, "the seek would discard %d unfinished messages before offset %d: "+
			"seek to a time to replay messages, or confirm with `subscription seek --discard`", waiting, s.done.To)
	}
	s.done.To, s.done.Discarded = q.NextOpen(s.done.To), waiting
	if s.DryRun {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, discardTime)
	defer cancel()
	if err := m.discardSkipped(ctx, s, waiting); err != nil || s.done.To < stable {
		return err
	}
	return m.wakeAll(ctx, s, q)
}

// wakeAll follows a purge. Whoever would have woken a key has no job left that waits for it.
func (m *Manager) wakeAll(ctx context.Context, s seek, q *state.Queue) error {
	n, parked := q.ParkedKeys()
	if n == 0 {
		return nil
	}
	queues, err := m.messageQueues(protocol.TopicPartition{Topic: s.Topic, Partition: s.Partition}, s.Subscription)
	if err == nil {
		_, err = queues[0].wakeKeys(ctx, slices.Collect(maps.Keys(maps.Collect(parked))))
	}
	return err
}

// discardSkipped discards the given number of unfinished messages before the position of a seek.
func (m *Manager) discardSkipped(ctx context.Context, s seek, waiting uint64) error {
	if waiting == 0 {
		return nil
	}
	tp := protocol.TopicPartition{Topic: s.Topic, Partition: s.Partition}
	below := s.done.To
	if waiting > 1 && injected.Bug("bug.skip-leaves-last-job") {
		below--
	}
	ended, err := m.discard(ctx, tp, s.Subscription, below, "a seek skipped it")
	if err != nil {
		s.done.Discarded = ended
	}
	return err
}

// checkReplayOrder refuses to take an ordered queue back to messages whose keys have moved to other partitions.
func (m *Manager) checkReplayOrder(s seek, q *state.Queue) error {
	var policy wire.Policy
	ordered := policy.Decode(q.Policy) == nil && policy.Ordered && protocol.IsWorkQueue(s.Subscription)
	if !ordered || m.cfg.KeysMovedUntil == nil {
		return nil
	}
	until := m.cfg.KeysMovedUntil(s.Topic)
	if until == 0 {
		return nil
	}
	first, err := m.cfg.ResolveOffset(s.part, wire.From{Kind: wire.FromTime, Value: uint64(until)})
	if err != nil || s.done.To >= first {
		return err
	}
	return topicrules.CannotOrder(m.cfg.TopicName(s.Topic), s.Subscription, until)
}

// replayQueue delivers the finished messages from the position on again, and keeps all unfinished ones.
func replayQueue(ctx context.Context, s seek, q *state.Queue) error {
	s.done.Kept = s.unfinished(q)
	s.done.Again = q.Replay(new(offsetset.Range(s.done.To, s.part.End())).Without(s.gaps()))
	if s.DryRun || s.done.Again == 0 {
		return nil
	}
	replayed, err := s.part.Do(ctx, state.QueueReplay(s.Subscription, s.done.To))
	s.done.To, s.done.Again = max(s.done.To, protocol.Offset(replayed.A)), replayed.B
	return err
}

// FailedCursors returns why some cursors were not changed, or nil.
func FailedCursors(resp *wire.AlteredSubscription) error {
	var first *wire.AlteredCursor
	var failed []protocol.Partition
	for i, cur := range resp.Cursors {
		if cur.Code == 0 {
			continue
		}
		failed = append(failed, cur.Partition)
		if first == nil {
			first = &resp.Cursors[i]
		}
	}
	if first == nil {
		return nil
	}
	return protocol.Errorf(first.Code, "not on partitions %d: %s", failed, first.Message)
}
