package model

import (
	"slices"
	"time"
)

// resumption is how long the archive may stand still after one broker of at least three has failed.
const resumption = 10 * time.Second

// Backup is an observation of the archive of a cluster that has at least three brokers, of which one is not ready.
type Backup struct {
	At, Cut     time.Duration
	Offline     bool // a partition has lost the majority of its replicas
	Transaction bool // health blames a transaction that such a partition has a part in
}

// Unarchived is the refusal of a restore or a deletion, because the archive did not work at some moment of the span.
type Unarchived struct {
	Span
	Refusal string
}

// checkBackups checks that the archive keeps up with the partitions that survive the failure of one broker, and that only
// a fault leaves anything unarchived.
func (c *checker) checkBackups() {
	for _, u := range c.Unarchived {
		if !c.allow(faultDelay, c.disturbed(u.Span, Down, Partition, Fault, StoreFault)) {
			c.report("unarchived", "nothing had failed at %v, but %s", u.Span, u.Refusal)
		}
	}
	for _, b := range c.Backups {
		i := slices.IndexFunc(c.Messages, func(m *Message) bool {
			return m.Outcome == Accepted && b.Cut < m.From && m.To+resumption < b.At && !c.allow(faultDelay, !c.onlyOneDown(Span{m.From, b.At}))
		})
		offline := slices.ContainsFunc(c.Backups, func(o Backup) bool { return o.Offline && b.Cut < o.At && o.At <= b.At })
		if i >= 0 && !c.allow(wholeTransactions, offline && b.Transaction) {
			c.report("backup-stops", "at %v, the archive ends at %v, before %v%s", b.At, b.Cut, c.Messages[i],
				tag(offline, "partition offline"))
		}
	}
}

// onlyOneDown reports whether the failure of one broker is the only fault that affects a span.
func (h *History) onlyOneDown(s Span) bool {
	faults := slices.DeleteFunc(h.events("", Down, Partition, Fault, StoreFault), func(e *Event) bool {
		return !s.overlaps(Span{e.From, e.To + Recovery})
	})
	return len(faults) == 1 && faults[0].Kind == Down && faults[0].Target != FullRestart
}

// checkCopiesDiffer checks that two copies of one archive do not give one offset to different records.
func (c *checker) checkCopiesDiffer() {
	first := map[string]map[Place]*Restore{}
	for _, r := range c.Restores {
		for _, probe := range r.Probes {
			if first[probe.Topic] == nil {
				first[probe.Topic] = map[Place]*Restore{}
			}
			if other := first[probe.Topic][*probe.Place]; other != nil && !c.allowDuring(always, probe.Topic, recreation) {
				c.report("copies-share-offset", "the copies of %v and %v continue %s at %v", other.Began, r.Began, probe.Topic, *probe.Place)
			}
			first[probe.Topic][*probe.Place] = r
		}
	}
}
