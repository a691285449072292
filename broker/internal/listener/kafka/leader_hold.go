package kafka

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Kafka clients learn of a new leader only by asking, and back off for longer than an election takes if the answer names
// none. An answer is therefore held until the election is over.
const (
	maxHold      = 500 * time.Millisecond // of one answer
	electionTime = 2 * time.Second        // a partition that has been leaderless for longer delays no more answers
	alivePoll    = 25 * time.Millisecond  // a leader that becomes reachable again announces nothing
	forgetOutage = 10 * time.Minute       // after the last request for the partition, whose topic may have been deleted
)

// outages records since when requests have found partitions without a reachable leader. It has at most one entry for
// each partition that existed recently. The zero value is ready for use.
type outages struct {
	mu    sync.Mutex
	known map[protocol.TopicPartition]outage // guarded by mu
	swept time.Time                          // guarded by mu
}

type outage struct {
	epoch       protocol.Epoch // of the lost leader
	first, last time.Time
}

// electing reports whether tp, whose leader of the given epoch is unreachable, has only just lost it.
func (o *outages) electing(tp protocol.TopicPartition, epoch protocol.Epoch) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if o.known == nil {
		o.known = map[protocol.TopicPartition]outage{}
	}
	if now.Sub(o.swept) > forgetOutage {
		o.swept = now
		maps.DeleteFunc(o.known, func(_ protocol.TopicPartition, e outage) bool { return now.Sub(e.last) > forgetOutage })
	}
	e, ok := o.known[tp]
	if !ok || e.epoch != epoch {
		e = outage{epoch: epoch, first: now}
	}
	e.last = now
	o.known[tp] = e
	return now.Sub(e.first) < electionTime
}

func (o *outages) end(tp protocol.TopicPartition) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.known, tp)
}

// awaitLeaders waits, for at most limit, until each of the partitions has a reachable leader. It does not wait for
// partitions that have been without one for longer than an election takes. Answers to polling clients use maxHold.
func (s *Server) awaitLeaders(ctx context.Context, limit time.Duration, partitions ...protocol.TopicPartition) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for pending := slices.Clone(partitions); ctx.Err() == nil; {
		alive := aliveSet(s.cfg.Brokers())
		var first wire.Leader // the lost leader of pending[0]
		pending = slices.DeleteFunc(pending, func(tp protocol.TopicPartition) bool {
			leader, epoch := s.cfg.Leaders.Leader(tp)
			if alive[leader] {
				s.outages.end(tp)
				return true
			}
			if !s.outages.electing(tp, epoch) {
				return true
			}
			if first.Topic == 0 {
				first = wire.Leader{Topic: tp.Topic, Partition: tp.Partition, Epoch: epoch}
			}
			return false
		})
		if len(pending) == 0 {
			return
		}
		round, elected := context.WithTimeout(ctx, alivePoll)
		stop := s.cfg.Watcher.After(first, elected)
		<-round.Done()
		stop()
		elected()
	}
}

func aliveSet(brokers []wire.BrokerInfo) map[protocol.BrokerID]bool {
	alive := make(map[protocol.BrokerID]bool, len(brokers))
	for _, b := range brokers {
		alive[b.ID] = b.Alive
	}
	return alive
}

func partitionsOf(topics ...wire.TopicInfo) (all []protocol.TopicPartition) {
	for _, t := range topics {
		for _, p := range t.Partitions {
			all = append(all, protocol.TopicPartition{Topic: t.ID, Partition: p.Partition})
		}
	}
	return all
}
