package consume

import (
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
)

// membersChanged handles a change of the member list. c is the new member, or nil if one has left or all are new to the
// group.
func (g *group) membersChanged(c *Consumer, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if c != nil {
		g.newcomers = append(g.newcomers, c)
		c.addUnassigned(1)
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

// releaseNewcomers tells the new members that they need not wait for this group's assignment any more; g.mu is held.
func (g *group) releaseNewcomers() {
	for _, c := range g.newcomers {
		c.addUnassigned(-1)
	}
	g.newcomers = nil
}

// scheduleRebalance delays the next assignment for a bounded time, because more consumers may follow one that came or
// went; g.mu is held.
func (g *group) scheduleRebalance(now time.Time) {
	if now.After(g.rebalanceDeadline) {
		g.rebalanceDeadline = now.Add(maxRebalanceDelays * g.m.cfg.RebalanceDelay)
	}
	g.rebalanceAt = earliest(g.rebalanceDeadline, now.Add(g.m.cfg.RebalanceDelay))
	g.changed = true
	wait.Signal(g.wake)
}

// candidates returns the sorted names of the members and of the consumers with a stream here. Absent ones are left out
// unless there are no others. g.mu is held, and the caller must not modify the result.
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

// assign computes the owner and ends the streams of members that are no longer needed. The computation may be slow for
// large groups, so it runs without the group's lock.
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

// requestStream asks the owner to open its stream and returns when to check again. An owner that misses the deadline,
// for example because it has used up its streams, is marked absent; g.mu is held.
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

// markAbsent removes a member from the candidates for a while; g.mu is held.
func (g *group) markAbsent(name string, now time.Time) {
	if len(g.absent) == 0 {
		g.absentUntil = now.Add(absentTimeout)
	}
	g.absent[name] = struct{}{}
	g.openDeadline = time.Time{}
	g.changed = true
}
