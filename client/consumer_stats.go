package client

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

// SubscriptionStats is where a subscription's consumer stands.
type SubscriptionStats struct {
	Partitions []PartitionStats // those that it has, in order
	Err        error            // why it cannot join a broker at the moment; nil: it has
}

// PartitionStats is where a consumer stands on one partition.
type PartitionStats struct {
	Partition protocol.Partition
	Position  protocol.Offset // of the next record to be handed out
	Committed protocol.Offset // where another consumer would go on
	Unacked   int             // records handed out and not acknowledged
	Oldest    protocol.Offset // the first of them, at which the commits stand; Position if there is none
	Paused    bool            // until some of them are acknowledged, see WithMaxUnacked
	Err       error           // why no records come at the moment; nil: a broker sends what there is
}

// Stats tells where the consumer stands. It asks no broker; for how far it is behind see Admin.Lag.
func (s *Subscription) Stats() SubscriptionStats {
	s.s.mu.Lock()
	defer s.s.mu.Unlock()
	out := SubscriptionStats{Err: s.s.joinError()}
	for _, f := range s.s.partitions {
		if f.assignment != nil {
			out.Partitions = append(out.Partitions, f.stats())
		}
	}
	slices.SortFunc(out.Partitions, func(x, y PartitionStats) int { return cmp.Compare(x.Partition, y.Partition) })
	return out
}

// stats is of a feed that has a turn. Called with mu held.
func (f *partitionConsumer) stats() PartitionStats {
	w := &f.assignment.win
	return PartitionStats{
		Partition: f.partition, Position: w.Position(), Committed: f.assignment.committed, Unacked: w.Unacked(), Oldest: w.Prefix(),
		Paused: f.full(), Err: f.lastErr,
	}
}

// Unopened returns the partitions whose records cannot come at the moment, for want of a stream: those of the consumer's share, and those of a broker
// that has not told it its share. Each has the reason, or nil while no attempt has failed. They are tried again and again. It asks no broker.
func (s *Subscription) Unopened() map[protocol.Partition]error { return s.s.unopened() }

// Unopened returns the partitions whose records cannot come at the moment, for want of a stream. Each has the reason, or nil while no attempt has
// failed. They are tried again and again. It asks no broker.
func (r *Reader) Unopened() map[protocol.Partition]error { return r.s.unopened() }

func (s *consumer) unopened() map[protocol.Partition]error {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := make(map[protocol.Partition]error)
	for p, f := range s.partitions {
		if f.running && !f.streaming && !f.complete || s.subscribes() && s.members == nil {
			found[p] = f.lastErr
		}
	}
	for _, m := range s.members {
		for _, p := range m.led {
			if f := s.partitions[p]; !m.joined && (f == nil || !f.running) {
				found[p] = m.lastErr
			}
		}
	}
	return found
}

// stallCheck is how often a subscription looks for records that are held up, and so how long they are before somebody is told, at least.
const stallCheck = 10 * time.Second

// StallEvent tells that a partition waits for the application: since the last look the record at Oldest was not acknowledged, though as many
// others were handed out as WithMaxUnacked allows. Either all of them wait, and the partition has paused; or only some do, and a consumer that
// takes over will be given everything from Oldest on again.
type StallEvent struct {
	Topic        string
	Subscription string
	PartitionStats
}

// checkStalls tells of partitions that have begun to wait for the application since it was called last.
func (s *consumer) checkStalls() {
	defer s.startCallbacks()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.partitions {
		if f.assignment == nil {
			continue
		}
		oldest := f.assignment.win.Prefix()
		looked := &f.assignment.stall
		held := f.full() || f.assignment.win.Unacked() > 0 && f.assignment.win.Position()-oldest >= protocol.Offset(s.cfg.maxUnacked)
		if oldest != looked.oldest {
			*looked = stallState{oldest: oldest, held: held}
			continue
		}
		if held && looked.held && !looked.reported {
			looked.reported = true
			e := StallEvent{Topic: s.topic, Subscription: s.name, PartitionStats: f.stats()}
			s.queueCallback(func() { s.c.stalled(e) })
		}
		looked.held = held
	}
}

// stallState is what stalled found last.
type stallState struct {
	oldest   protocol.Offset
	held     bool
	reported bool
}

func (c *Client) stalled(e StallEvent) {
	log := c.log
	if log == discard && len(c.hooks.stall) == 0 {
		log = slog.Default() // the program would otherwise hang without any sign
	}
	log.Warn("a record that is not acknowledged holds up a partition", "topic", e.Topic, "partition", e.Partition,
		"subscription", e.Subscription, "offset", e.Oldest, "unacked", e.Unacked, "paused", e.Paused)
	for _, h := range c.hooks.stall {
		h.OnStall(e)
	}
}
