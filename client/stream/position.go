package stream

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"slices"

	"github.com/trunkline/trunkline/client"
	"github.com/trunkline/trunkline/client/internal/friend"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// binding identifies the two topics with which a checkpoint was written. Its offsets mean nothing in other topics.
type binding struct {
	Input protocol.TopicID `json:"input"`
	// Created is when createdKey was appended, in Unix ms. An import changes it, even where topic IDs happen to repeat.
	Created int64 `json:"created"`
}

// fingerprint recognises a record by what an export and an import preserve.
type fingerprint struct {
	Offset protocol.Offset `json:"offset"`
	Hash   uint64          `json:"hash"`
}

func fingerprintOf(m *client.Message) *fingerprint {
	h := fnv.New64a()
	for _, b := range [][]byte{m.Key, binary.AppendVarint(nil, m.Timestamp.UnixMilli()), m.Value} {
		_, _ = h.Write(b) // a hash never fails
	}
	return &fingerprint{m.Offset, h.Sum64()}
}

func mismatch(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrMismatch, fmt.Sprintf(format, args...))
}

// ignores reports whether the error is a mismatch that the application has accepted, and logs it if so.
func (p *processor) ignores(err error) bool {
	if !p.cfg.IgnoreMismatch || !errors.Is(err, ErrMismatch) {
		return false
	}
	p.log.Warn("continuing because IgnoreMismatch is set; results may be wrong", "error", err)
	return true
}

// reconcile compares a restored checkpoint with the subscription, and sets the offset at which processing continues.
// The position must have been read before the checkpoint, so that a commit of another process cannot look like a gap.
func (t *task) reconcile(ctx context.Context, at friend.Position) error {
	s, was := t.state, t.state.checkpoint
	if at.Oldest > s.Next { // the position may be from a lost tail, if the subscription has not reconnected yet
		p, err := t.describe(ctx)
		if err != nil {
			return err
		}
		if p.Gaps.End() > at.Gaps.End() {
			return client.ErrDataLost
		}
	}
	err := t.locate(ctx, at)
	if err == nil && s.binding == t.binding {
		err = t.checkTombstones(ctx)
	}
	ignored := err != nil && t.ignores(fmt.Errorf("partition %d: %w", t.partition, err))
	if ignored {
		s.Next, s.Last = at.Oldest, nil
	} else if err != nil {
		return err
	}
	rebound := ignored || s.binding != t.binding
	if rebound && t.input.Config.Compacted {
		_, s.Tombstones, err = t.bounds(ctx)
		if err != nil {
			return err
		}
	}
	s.Task, s.binding, s.Next = t.id, t.binding, max(s.Next, at.Oldest)
	t.dirty = rebound || s.Next > was.Next
	return nil
}

// locate fails unless the checkpoint fits the input, and translates its offset if the input was restored.
func (t *task) locate(ctx context.Context, at friend.Position) error {
	s := t.state
	var (
		bound        = s.Input != 0           // in a checkpoint without a binding, Next may be too low
		otherTopics  = s.binding != t.binding // also true without a binding
		replaced     = bound && otherTopics   // the input or the state topic was re-created or restored
		noCheckpoint = s.Task == ""
		emptyState   = s.Last == nil && len(s.values) == 0
		cursorBehind = at.Oldest < s.Next
		movedBack    = cursorBehind && s.Task != t.id // this task's own commits do not explain it
	)
	switch {
	case t.op.kind == stateless && (otherTopics || movedBack):
		s.Next = at.Oldest // without state, a seek back is a request to publish the results again
	case noCheckpoint, replaced && emptyState:
		s.Next = at.Oldest
		m, err := t.firstRecord(ctx, 0, at.Oldest)
		if m != nil {
			return mismatch("the subscription is at offset %d, but topic %q has no state for the earlier records; %s",
				at.Oldest, t.cfg.StateTopic(), startOver)
		}
		return err
	case replaced:
		return t.locateRestored(ctx, at.Oldest, at.Gaps)
	case cursorBehind:
		_, end, err := t.bounds(ctx)
		if err == nil && end < s.Next {
			return mismatch("the state includes the records below offset %d, but the input ends at %d; %s",
				s.Next, end, startOver)
		}
		if err == nil && movedBack {
			t.log.Info("passing over records that the state already includes",
				"partition", t.partition, "from", at.Oldest, "to", s.Next)
		}
		return err
	case bound && at.Since > s.Next:
		return t.checkGap(ctx, at.Since, at.Gaps)
	case bound:
		m, err := t.firstRecord(ctx, s.Next, at.Oldest)
		if m != nil {
			return mismatch("a recovery of topic %q has lost the state of the records from offset %d on; "+
				"seek the subscription back there", t.cfg.StateTopic(), m.Offset)
		}
		return err
	}
	return nil
}

// checkGap explains a cursor that is ahead of the checkpoint. They commit together, so only retention, a seek or
// offsets without records can separate them. A seek is how an operator skips a record.
func (t *task) checkGap(ctx context.Context, cursor protocol.Offset, skipped protocol.Gaps) error {
	start, _, err := t.bounds(ctx)
	if err != nil {
		return err
	}
	// Queue retention follows the cursor, and compaction removes only superseded records.
	c, next := t.input.Config, skipped.Skip(t.state.Next)
	onlyCompacts := c.Compacted && c.RetentionMillis == 0 && c.RetentionBytes == 0
	if start > next && !c.QueueRetention && !onlyCompacts {
		return mismatch("retention or a purge removed offsets %d to %d before they were processed; "+
			"set IgnoreMismatch to continue without them", next, start-1)
	}
	m, err := t.firstRecord(ctx, next, cursor)
	if m != nil {
		t.log.Warn("a seek has skipped records", "partition", t.partition, "from", m.Offset, "to", cursor)
	}
	// This is only a warning, because the offsets may be those of an aborted transaction.
	if c.QueueRetention && start > next {
		t.log.Warn("a seek, a purge or a deleted subscription may have skipped records, which queue retention has removed",
			"partition", t.partition, "from", next, "to", start)
	}
	return err
}

// locateRestored looks for the last processed record after one of the topics has been replaced. It is at its old offset
// or, if an import has renumbered the records, just before the cursor.
func (t *task) locateRestored(ctx context.Context, cursor protocol.Offset, skipped protocol.Gaps) error {
	s := t.state
	unchanged := s.Input == t.binding.Input && cursor == s.Next // decides only if the record is gone
	if s.Last != nil {
		for _, offset := range []protocol.Offset{s.Last.Offset, skipped.Back(cursor, 1)} {
			m, err := t.firstRecord(ctx, offset, offset+1)
			if err != nil {
				return err
			}
			unchanged = unchanged && m == nil
			if m == nil || fingerprintOf(m).Hash != s.Last.Hash {
				continue
			}
			s.Next, s.Last = offset+1, fingerprintOf(m)
			unprocessed, err := t.firstRecord(ctx, s.Next, cursor)
			if unprocessed != nil {
				return mismatch("the restored state ends before offset %d, but the subscription is at %d; "+
					"seek it back to process those records again", s.Next, cursor)
			}
			return err
		}
	}
	if unchanged {
		return nil
	}
	return mismatch("the input or topic %q was re-created or restored, "+
		"and the last record that the state includes was not found; %s", t.cfg.StateTopic(), startOver)
}

// checkTombstones fails if a compacted input has forgotten a deletion that the processor has not seen.
func (t *task) checkTombstones(ctx context.Context) error {
	if !t.input.Config.Compacted || t.state.Last == nil {
		return nil
	}
	since := max(t.state.Next, t.state.Tombstones)
	_, err := t.read(ctx, t.partition, client.ResumeLatestPerKey(since, since), 1)
	if errors.Is(err, client.ErrOffsetOutOfRange) {
		return mismatch("deletions from offset %d on expired before they were processed; "+
			"raise the input's tombstone retention, and %s", since, startOver)
	}
	return err
}

// firstRecord returns the first input record from one offset up to, but excluding, another, or nil if there is none.
func (t *task) firstRecord(ctx context.Context, from, to protocol.Offset) (*client.Message, error) {
	if from >= to {
		return nil, nil
	}
	found, err := t.read(ctx, t.partition, client.AtOffset(from), 1)
	if errors.Is(err, client.ErrOffsetOutOfRange) {
		found, err = t.read(ctx, t.partition, client.Earliest(), 1)
	}
	if len(found) == 0 || found[0].Offset < from || found[0].Offset >= to {
		return nil, err
	}
	return found[0], nil
}

// read returns up to most records of an input partition, without waiting for new ones. Like the subscription, it passes
// over dead letters that were resent to a work queue.
func (p *processor) read(ctx context.Context, partition protocol.Partition, from client.Start, most int) (all []*client.Message, _ error) {
	r, err := p.c.Reader(ctx, p.cfg.Input, client.ReadPartitions(partition), client.StartAt(from), client.StopAtEnd(),
		client.WithCredit(64<<10), client.OnGap(func(client.Gap) {}), client.OnUnreadable(func(*client.UnreadableError) {}))
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close(ctx) }() // a reader has nothing to commit
	for size := 0; len(all) < most && size < batchBytes; {
		m, err := r.Receive(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(m.Headers, func(h client.Header) bool { return h.Key == attr.OnlyFor }) {
			all, size = append(all, m), size+len(m.Key)+len(m.Value)
		}
	}
	return all, nil
}

// bounds returns the first offset of the task's partition and its end, which includes the records of open transactions.
func (t *task) bounds(ctx context.Context) (start, end protocol.Offset, err error) {
	p, err := t.describe(ctx)
	if err != nil {
		return 0, 0, err
	}
	end, err = endOf(*p)
	return p.Start, end, err
}

// describe returns the task's partition, if its leader responds.
func (t *task) describe(ctx context.Context) (*client.PartitionDescription, error) {
	d, err := t.c.Admin().DescribeTopic(ctx, t.cfg.Input)
	if err != nil {
		return nil, err
	}
	if d.ID != t.binding.Input || int(t.partition) >= len(d.Partitions) {
		return nil, errDeleted(t.cfg.Input)
	}
	_, err = endOf(d.Partitions[t.partition])
	return &d.Partitions[t.partition], err
}

// endOf consults all replicas, because a leader may have been deposed without knowing it.
func endOf(p client.PartitionDescription) (end protocol.Offset, err error) {
	err = protocol.Errorf(protocol.CodeUnavailable, "the leader of partition %d does not respond", p.Partition)
	for _, replica := range p.States {
		end = max(end, replica.Next)
		if replica.Leading {
			err = nil
		}
	}
	return end, err
}
