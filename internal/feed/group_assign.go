package feed

import (
	"slices"
	"time"
)

// membersChanged notes that a member came to the roster; c is nil if it left, or if all on it are new to the group.
func (g *group) membersChanged(c *Consumer, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if c != nil {
		delete(g.absent, c.name)
		if c.name == g.owner {
			g.openDeadline = time.Time{} // who was called may have been an older stream, which told nobody
		}
		if g.streams[c.name] != nil { // perhaps of a process that is gone: c takes over, unless the stream is its own
			g.members.requestStream(c.name, g.key.tp.Partition)
		}
	}
	g.scheduleRebalance(now)
}

// scheduleRebalance notes that a consumer came or went: others may follow. Before anything moves the group waits for them, but not for ever; g.mu is held.
func (g *group) scheduleRebalance(now time.Time) {
	if now.After(g.rebalanceDeadline) {
		g.rebalanceDeadline = now.Add(maxRebalanceDelays * g.m.cfg.RebalanceDelay)
	}
	g.rebalanceAt = earliest(g.rebalanceDeadline, now.Add(g.m.cfg.RebalanceDelay))
	g.changed = true
	g.signal()
}

// candidates returns the names of those who may be active, in order: members with a stream here and those on the roster. The absent are
// none unless nobody else is there. g.mu is held, and the caller must not change the result.
func (g *group) candidates() []string {
	joined := g.members.sortedNames()
	names := joined
	for n := range g.streams {
		if _, found := slices.BinarySearch(joined, n); !found {
			names = append(slices.Clip(names), n)
		}
	}
	if len(names) > len(joined) {
		slices.Sort(names)
	}
	if len(g.absent) == 0 {
		return names
	}
	present := slices.DeleteFunc(slices.Clone(names), func(n string) bool { _, gone := g.absent[n]; return gone })
	if len(present) == 0 {
		return names
	}
	return present
}

// assign computes who should be active, and ends the streams of members on the roster that are not needed for that. It may take long for large groups, so it
// computes without a lock of the group.
func (g *group) assign(names []string) {
	owner := g.m.cache.owner(g.key.tp, g.key.subscription, g.m.cfg.Partitions(g.key.tp.Topic), names)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.owner != owner {
		g.owner, g.openDeadline = owner, time.Time{}
	}
	joined := g.members.sortedNames()
	for name, c := range g.streams {
		if _, can := slices.BinarySearch(joined, name); can && c.joined && name != owner && c != g.active {
			delete(g.streams, name)
			c.leave()
		}
	}
}

// requestStream asks the owner, which is on the roster, for its stream, and returns when to look again. One that does not come in time, as when
// it has used up its streams, is absent; g.mu is held.
func (g *group) requestStream(now time.Time) time.Time {
	switch {
	case g.openDeadline.IsZero():
		g.openDeadline = now.Add(streamOpenTimeout)
		g.members.requestStream(g.owner, g.key.tp.Partition)
	case !now.Before(g.openDeadline):
		g.markAbsent(g.owner, now)
		return now
	}
	return g.openDeadline
}

// markAbsent takes a member for absent; g.mu is held.
func (g *group) markAbsent(name string, now time.Time) {
	if len(g.absent) == 0 {
		g.absentUntil = now.Add(absentTimeout)
	}
	g.absent[name] = struct{}{}
	g.openDeadline = time.Time{}
	g.changed = true
}
