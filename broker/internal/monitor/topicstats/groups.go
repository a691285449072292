package topicstats

import (
	"context"
	"maps"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// GroupSource visits the committed offsets of all consumer groups, one page at a time.
type GroupSource = func(ctx context.Context, visit func([]wire.GroupOffset))

// groupCursors holds the cursors of consumer groups on this broker's replicas.
type groupCursors struct{ last atomic.Pointer[snapshot] }

// of returns a copy of the cursors on one partition, or nil.
func (g *groupCursors) of(tp protocol.TopicPartition) map[cursorName]cursor {
	if last := g.last.Load(); last != nil {
		return maps.Clone(last.readings[tp].cursors)
	}
	return nil
}

// ObserveGroups wraps a source that the broker polls anyway, so that the coordinators are not asked twice. The lag is
// computed when the offsets arrive, because a later end of the log would exaggerate it.
func (r *Recorder) ObserveGroups(source GroupSource) GroupSource {
	type place struct {
		topic     string
		partition protocol.Partition
	}
	return func(ctx context.Context, visit func([]wire.GroupOffset)) {
		now := &snapshot{time.Now(), map[protocol.TopicPartition]reading{}}
		var hosted map[place]Replica // built at the first page, so that a cluster without groups pays nothing
		source(ctx, func(page []wire.GroupOffset) {
			visit(page)
			if hosted == nil {
				hosted = map[place]Replica{}
				for _, p := range r.cfg.Replicas(false) {
					hosted[place{p.Topic, p.TP.Partition}] = p
				}
			}
			for i, o := range page {
				if p, ok := hosted[place{o.Topic, o.Partition}]; ok {
					now.addGroup(r.groups.last.Load(), &p, &page[i])
				}
			}
		})
		r.groups.last.Store(now)
	}
}

func (s *snapshot) addGroup(last *snapshot, p *Replica, o *wire.GroupOffset) {
	start, next := p.Log.Bounds()
	gaps := p.Log.Gaps()
	name, c := cursorName{o.Group, true}, cursor{offset: p.Log.SkipAborted(max(o.Offset, start)), done: gaps.Count(0, o.Offset), consumer: o.Consumer}
	c.lag = gaps.Count(c.offset, next)
	if last != nil {
		if old, known := last.readings[p.TP].cursors[name]; known {
			c.perMinute = perMinute(old.done, c.done, s.at.Sub(last.at))
		}
	}
	if s.readings[p.TP].cursors == nil {
		s.readings[p.TP] = reading{cursors: map[cursorName]cursor{}}
	}
	s.readings[p.TP].cursors[name] = c
}
