package model

import (
	"slices"
	"time"
)

// maxLoss is how old a change may be that a working cluster has not yet written to a working store.
const maxLoss = 3 * time.Second

// These faults excuse no failure of a client.
const (
	StoreFault  Kind = "store fault"
	StandbyDown Kind = "standby down"
)

// Restore is a state that was taken from the archive, by a drill or by a forced promotion.
type Restore struct {
	Drill bool
	// Target is the time whose state the operator wants: the one that was named, or else that of the disaster or drill.
	Target time.Duration
	Named  bool
	// Cut is the time of the restored state, according to the product.
	Cut      time.Duration
	Outdated []Outdated // according to the product
	// Archived is a time that the archive had reached when the operator began. Earlier revocations stay in force.
	Archived time.Duration
	Admitted []*Dismissal // whose identities the state admits
	// Began is a time before which the restored cluster served no client, and Fenced one after which the old site did not.
	// Fenced is Never while a promotion runs.
	Began, Fenced time.Duration
	Unreachable   Span // in which no client could reach the old site

	InPlace bool   // it is no restore, but the recovery of a lost majority
	Stated  []Loss // by that recovery; the zero Loss stands for the metadata

	Scans   []*Consumer // of the restored topics; that of a missing topic is empty
	Results []Result    // in a drill's copy
	Probes  []*Message  // what the operator has written to a drill's copy; only Topic and Place are set
	Touched []string    // what a drill's brokers have written to the store, or sent to other brokers
}

// Outdated is a partition that was unavailable, so that a restored state has it as of an earlier time.
type Outdated struct {
	Topic     string
	Partition int
	Since     time.Duration
}

// leavesOut reports whether a message that was stored at some time may be among the last ones of an outdated partition.
func (c restoreChecker) leavesOut(m *Message, stored time.Duration) bool {
	return slices.ContainsFunc(c.Outdated, func(o Outdated) bool {
		inPartition := o.Topic == m.Topic && (m.Place == nil || m.Place.Partition == o.Partition)
		return inPartition && stored >= o.Since && c.disturbed(Span{c.Cut - maxLoss, c.Cut}, Down, Partition, Fault)
	})
}

// safe returns the time before which everything that was acknowledged must be in the restored state. An idle cluster
// makes no cuts, so that can be later than the cut.
func (h *History) safe(r *Restore) time.Duration {
	safe, moments := r.Cut, []time.Duration{r.Target}
	for _, e := range h.events("", Down, Partition, Fault, StoreFault) {
		moments = append(moments, min(r.Target, e.From-1))
	}
	for _, at := range moments {
		if !h.disturbed(Span{at - maxLoss, at}, Down, Partition, Fault, StoreFault) {
			safe = max(safe, at-maxLoss)
		}
	}
	return safe
}

// restoreChecker compares a restored state with the history as the clients saw it.
type restoreChecker struct {
	*checker
	*Restore
	earlier doubts // of the forced promotions that may have shaped this state too
}

// CheckRestore returns the promises that a restored state breaks.
func CheckRestore(h *History, r *Restore) []Violation {
	known := *h
	known.Topics, known.Events = h.doubts().configuration(h)
	c := restoreChecker{checker: newChecker(&known), Restore: r}
	for _, other := range h.Restores {
		if !other.Drill && other != r && other.Began < r.read() {
			c.earlier = append(c.earlier, h.doubtsOf(other)...)
		}
	}
	for _, what := range r.Touched {
		c.report("drill-disturbs", "the copy of %v has %s", r.Began, what)
	}
	if r.Named && r.Cut > r.Target {
		c.report("restored-too-much", "the operator asked for the state of %v, and got that of %v", r.Target, r.Cut)
	}
	c.checkContents()
	c.checkMissing(h.safe(r))
	c.checkProbes()
	c.checkRevocations()
	c.checkStated()
	c.checkWatchers()
	return c.found
}

// read returns when the last scan ended.
func (r *Restore) read() (at time.Duration) {
	for _, scan := range r.Scans {
		at = max(at, scan.To)
	}
	return at
}

// archived reports whether a message can have reached the restored state only through the archive.
func (c restoreChecker) archived(m *Message) bool {
	return c.Drill || m.Outcome == Accepted && m.To < c.Began && !m.Repeated
}

// checkContents checks that the state has only what was written by its time, once, in order and at the same offsets.
func (c restoreChecker) checkContents() {
	for _, scan := range c.Scans {
		t := c.topic(scan.Topic)
		if c.Drill && !t.Compacted && len(c.earlier) == 0 {
			t.checkOrder(scan)
		}
		for _, d := range scan.Deliveries {
			switch m := c.message(d); {
			case d.Message == Empty && t.Compacted:
			case m == nil || m.Topic != t.Name || m.Key != d.Key:
				c.report("phantom", "the state of %v has message %d with key %q in %s", c.Cut, d.Message, d.Key, t.Name)
			case !c.archived(m) || m.Will || c.earlier.cover(m.Span):
			case m.Outcome == Refused || m.Outcome == Rejected:
				c.report("refused-but-visible", "the state of %v has %v", c.Cut, m)
			case m.From > c.Cut+propagation:
				c.report("restored-too-much", "the state of %v has %v", c.Cut, m)
			case m.Place != nil && *m.Place != *d.Place && !t.allowDuring(Span{m.From, scan.To}, t.Name, recreation):
				c.report("restored-elsewhere", "%v was at %v, but is at %v in the state of %v", m, *m.Place, *d.Place, c.Cut)
			}
		}
	}
}

// checkMissing checks that the state is one that a power failure could have left, no earlier than at the safe time.
func (c restoreChecker) checkMissing(safe time.Duration) {
	newest, parts := new(Message), map[int]*Message{}
	for _, scan := range c.Scans {
		for _, d := range scan.Deliveries {
			if m := c.message(d); m != nil && c.archived(m) {
				if parts[m.Transaction] = m; m.From > newest.From {
					newest = m
				}
			}
		}
	}
	stored, asked := c.storedTimes(), time.Duration(0)
	if c.Drill && c.Named { // If a fault has kept that time out of the archive, the restore must refuse.
		asked = c.Target - maxLoss
	}
	for _, m := range c.Messages {
		switch at := stored[m.ID]; {
		case !c.lacks(m):
		case m.Transaction != 0 && parts[m.Transaction] != nil:
			c.report("transaction-torn", "the state of %v has %v, but lacks %v", c.Cut, parts[m.Transaction], m)
		case c.allow(offlineTail, c.leavesOut(m, at)):
		case slices.ContainsFunc(c.Restore.Results, func(r Result) bool { return r.Message == m.ID }):
			c.report("effect-without-cause", "the state of %v lacks %v, but has its result", c.Cut, m)
		case at >= max(c.Cut, newest.From, safe, asked), c.allow(LostTail, c.earlier.cover(Span{m.From, at})):
		case at < c.Cut:
			c.report("not-restored", "the state of %v lacks %v", c.Cut, m)
		case at < newest.From:
			c.report("effect-without-cause", "the state of %v lacks %v, but has the later %v", c.Cut, m, newest)
		case at >= safe:
			c.report("time-not-reached", "the operator asked for the state of %v, but got that of %v without %v", c.Target, c.Cut, m)
		default:
			c.report("archive-lags", "nothing had failed, but the state for %v is that of %v, and lacks %v", c.Target, c.Cut, m)
		}
	}
}

// storedTimes returns when each message was first acknowledged or delivered, or Never.
func (c *checker) storedTimes() map[int]time.Duration {
	stored := map[int]time.Duration{}
	for _, m := range c.Messages {
		if stored[m.ID] = Never; m.Outcome == Accepted {
			stored[m.ID] = c.topic(m.Topic).visible(m)
		}
	}
	for _, r := range c.Consumers {
		for _, d := range r.Deliveries {
			if !d.Retained {
				stored[d.Message] = min(stored[d.Message], d.From)
			}
		}
	}
	return stored
}

// lacks reports whether a message is missing from the state, although nothing may have removed or overwritten it.
func (c restoreChecker) lacks(m *Message) bool {
	i := slices.IndexFunc(c.Scans, func(scan *Consumer) bool { return scan.Topic == m.Topic && scan.Complete })
	if i < 0 || m.Key == Object || c.has(c.Scans[i], m) {
		return false
	}
	t, scan := c.topic(m.Topic), c.Scans[i]
	life := Span{m.From, scan.To}
	if c.Drill { // What happens later at the source does not reach the copy.
		life.To = max(m.From, c.Cut) + propagation
	}
	switch {
	case t.during(life, t.Name, Recreated):
		return false
	case !t.Compacted:
		return !t.mayBeRemoved(m, scan.To)
	}
	if got := scan.latest(m.Key); got != nil && c.message(got) != nil {
		return t.applied(c.message(got)) < m.From
	}
	return !m.Delete && !slices.ContainsFunc(t.messages, func(o *Message) bool {
		expires := o.Expiry != Span{} || t.expiry(o).From < scan.To || t.Table && t.mayBeTrimmed(o, scan.To)
		return o.Key == m.Key && (o == m || t.mayFollow(o, m, life)) && (o.Delete || expires)
	})
}

// checkProbes checks that a copy continues above the offsets that its source had used.
func (c restoreChecker) checkProbes() {
	for _, probe := range c.Probes {
		for _, m := range c.topic(probe.Topic).messages {
			if m.To < c.Began && m.Place != nil && m.Place.Partition == probe.Place.Partition && m.Place.Offset >= probe.Place.Offset {
				c.report("offset-reused", "the copy of %v continues at %v, but %v is at %v", c.Began, *probe.Place, m, *m.Place)
			}
		}
	}
}

// checkWatchers checks that a watch that outlives a promotion, and claims to be current, has let go of lost values.
func (c restoreChecker) checkWatchers() {
	for _, r := range c.Consumers {
		if c.Drill || r.Role != Watcher || !r.Complete || r.Slow || !r.CaughtUp || r.Stale || r.To < max(c.Began, c.Fenced)+watchDelay {
			continue
		}
		for _, d := range r.Deliveries {
			if m := c.message(d); m != nil && r.latest(d.Key) == d && d.From < c.Began && c.lacks(m) && !c.allowHindered(r.Client, r.Topic, r.Span) {
				c.report("watch-stale", "%v ends with %v, which was lost", r, m)
			}
		}
	}
}
