package session

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/trunkline/trunkline/broker/internal/mqtt/fanout"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/keyfilter"
	"github.com/trunkline/trunkline/protocol/wire"
)

// loaded is an item of the backlog: an unacknowledged message of an earlier connection, a retained message, or the end of
// a page of those.
type loaded struct {
	message *fanout.Message // nil at the end of a page, or if the record no longer exists
	resend  *unacked

	target *target
	cursor *wire.RetainedCursor // the item is void unless the target still has it
	next   *wire.RetainedCursor // at the end of a page, where the next one begins; nil if there is none
}

// startLoad fills the empty backlog if anything must precede the queue, and reports whether that is under way; mu is held.
func (s *Session) startLoad() bool {
	if s.stopLoad != nil {
		return true
	}
	var load func(context.Context) ([]loaded, error)
	if resend := s.resend; len(resend) > 0 {
		load = func(ctx context.Context) ([]loaded, error) { return s.loadUnacked(ctx, resend) }
	} else if t := s.retainedTarget(); t != nil {
		cursor, from := t.retained, *t.retained
		load = func(ctx context.Context) ([]loaded, error) { return s.loadRetained(ctx, t, cursor, from) }
	} else {
		return false
	}
	ctx, cancel := context.WithTimeout(s.m.ctx, loadTimeout)
	s.stopLoad = cancel
	s.m.wg.Go(func() {
		defer cancel()
		s.finishLoad(load(ctx))
	})
	return true
}

// retainedTarget returns a target that has retained messages to send, or nil.
func (s *Session) retainedTarget() *target {
	if !s.retainedDue {
		return nil
	}
	for _, sub := range s.subscriptions {
		for _, t := range sub.targets {
			if t.retained != nil {
				return t
			}
		}
	}
	s.retainedDue = false
	return nil
}

func (s *Session) finishLoad(items []loaded, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return
	}
	if err != nil { // stopLoad stays set, so that nothing overtakes the missing messages
		s.conn.Evict(err)
		return
	}
	for _, item := range items {
		if item.message != nil {
			item.message.Hold()
		}
		if item.resend != nil {
			s.resend = s.resend[1:]
		}
		s.backlog.push(item)
	}
	s.stopLoad = nil
	s.conn.Wake()
}

// loadUnacked reads the first unacknowledged message, and those after it that are in the same batch.
func (s *Session) loadUnacked(ctx context.Context, resend []*unacked) ([]loaded, error) {
	first := resend[0]
	found, err := s.m.cfg.Hub.Get(ctx, protocol.TopicPartition{Topic: first.Topic, Partition: first.Partition}, first.Offset,
		func(offset protocol.Offset) bool {
			return slices.ContainsFunc(resend, func(u *unacked) bool { return u.Offset == offset })
		})
	if err != nil && !errors.Is(err, protocol.ErrTopicNotFound) {
		return nil, err
	}
	var items []loaded
	for _, u := range resend {
		i := slices.IndexFunc(found, func(m *fanout.Message) bool {
			return m.Topic == u.Topic && m.Partition == u.Partition && m.Offset == u.Offset
		})
		switch {
		case i >= 0:
			items = append(items, loaded{message: found[i], resend: u})
		case u == first:
			items = append(items, loaded{resend: u})
		default:
			return items, nil
		}
	}
	return items, nil
}

// loadRetained reads one page of a target's retained messages.
func (s *Session) loadRetained(ctx context.Context, t *target, cursor *wire.RetainedCursor, from wire.RetainedCursor) ([]loaded, error) {
	end := loaded{target: t, cursor: cursor}
	bucket, err := s.m.cfg.Retained(ctx, t.topic.id)
	if errors.Is(err, protocol.ErrTopicExists) || err == nil && int(from.Partition) >= len(bucket.Partitions) { // nothing can be retained
		return []loaded{end}, nil
	} else if err != nil {
		return nil, err
	}
	found, resume, err := s.readRetained(ctx, t, protocol.TopicPartition{Topic: bucket.ID, Partition: from.Partition}, from.Key)
	if err != nil {
		return nil, err
	}
	items := make([]loaded, 0, len(found)+1)
	for _, m := range found {
		items = append(items, loaded{message: m, target: t, cursor: cursor})
	}
	if resume != nil {
		end.next = &wire.RetainedCursor{Partition: from.Partition, Key: resume, Ends: from.Ends}
	} else if int(from.Partition)+1 < len(bucket.Partitions) {
		end.next = &wire.RetainedCursor{Partition: from.Partition + 1, Ends: from.Ends}
	}
	return append(items, end), nil
}

// readRetained is [fanout.Hub.Latest] for the part of a target's keys that the client may read. Otherwise every device that
// subscribes to "#" would read the retained messages of the whole fleet, while its own messages wait.
func (s *Session) readRetained(ctx context.Context, t *target, tp protocol.TopicPartition, from []byte) ([]*fanout.Message, []byte, error) {
	pattern := t.filter.Pattern
	filter := wire.KeyFilter{Kind: wire.FilterPattern, Text: []byte(pattern)}
	prefix := keyfilter.LiteralPrefix(filter)
	keys, ok := s.guard.Range(t.topic.name, prefix, from)
	if !ok {
		return nil, nil, nil
	}
	if bytes.Compare(from, keys.Prefix) < 0 {
		from = keys.Prefix
	}
	if levels := keys.Prefix[:bytes.LastIndexByte(keys.Prefix, '/')+1]; !bytes.ContainsAny(keys.Prefix, "+#") {
		if keys.Exact && len(keys.Prefix) > 0 {
			pattern = string(keys.Prefix)
		} else if len(levels) > len(prefix) {
			pattern = string(levels) + "#"
		}
	}
	found, resume, err := s.m.cfg.Hub.Latest(ctx, tp, pattern, from)
	if resume == nil || !keys.Has(resume) {
		resume = keys.Next
	}
	var matcher keyfilter.Matcher[struct{}]
	matcher.Add(struct{}{}, filter)
	return slices.DeleteFunc(found, func(m *fanout.Message) bool {
		return !keys.Has(m.Record.Key) || !matcher.Matches(&m.Record)
	}), resume, err
}

// stageLoaded is stage for the backlog.
func (s *Session) stageLoaded() bool {
	if s.inWindow >= s.window {
		return false
	}
	item, used := s.backlog.pop(), false
	switch t, m := item.target, item.message; {
	case item.resend != nil:
		used = s.stageAgain(item.resend, m)
	case t.retained != item.cursor:
	case m == nil:
		t.retained = item.next
	default:
		t.retained.Key = append(slices.Clip(m.Record.Key), 0)
		if used = !s.arrivesThroughTopic(t, m) && s.maySend(t.topic.name, m); used {
			d := Delivery{Topic: t.topic.name, Record: &m.Record, QoS: min(t.sub.QoS, m.Attributes.QoS), Retain: true}
			if t.sub.Identifier != 0 {
				d.Identifiers = []uint32{t.sub.Identifier}
			}
			s.retainedSent = true
			s.stageNew(d, m, nil)
		}
	}
	if !used && item.message != nil {
		item.message.Release()
	}
	return true
}

// arrivesThroughTopic reports whether a retained message was published after its target began, so that sending it now
// would repeat it and let it overtake earlier ones. A resumed session may skip the topic's messages with QoS 0.
func (s *Session) arrivesThroughTopic(t *target, m *fanout.Message) bool {
	ends := t.retained.Ends
	later := ends != nil && ends.Topic == m.Topic && int(m.Partition) < len(ends.Offsets) && m.Offset >= ends.Offsets[m.Partition]
	return later && (s.resumedAt == 0 || min(t.sub.QoS, m.Attributes.QoS) > 0)
}

// stageAgain stages a message of an earlier connection, and reports whether it has.
func (s *Session) stageAgain(u *unacked, m *fanout.Message) bool {
	switch {
	case u.finished || u.Released:
	case m != nil && s.guard.MayRead(u.Subscribed, &m.Record):
		u.counted, s.inWindow, s.stagedBytes = true, s.inWindow+1, s.stagedBytes+m.Size
		s.staged.push(staged{message: m, Delivery: Delivery{
			ID: u.ID, Topic: u.Subscribed, Record: &m.Record, QoS: u.QoS, Duplicate: true, Retain: u.Retain, Identifiers: u.Identifiers,
		}})
		return true
	case u.QoS == 2: // the client may remember the ID, and would take the next message with it for a repetition
		s.releaseDelivery(u)
		s.conn.Wake()
	default:
		s.finishDelivery(s.find(u.ID))
	}
	return false
}
