package queueindex

import (
	"errors"

	"github.com/cespare/xxhash/v2"

	"github.com/trunkline/trunkline/internal/engine/offsetset"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/attr"
)

// Priorities is the number of priorities.
const Priorities = attr.LeastPriority + 1

// maxClockStep is how far the clock may go back, in milliseconds. Timers that have fired are gone, so after a larger
// step the index is rebuilt.
const maxClockStep = 60_000

var errClockStepped = errors.New("the clock was set back")

// Status says what the attributes of a message allow.
type Status uint8

// The statuses.
const (
	Ready     Status = iota // the message is due
	Scheduled               // it is not due yet
	Expired
)

// Index is the index of one subscription on one replica.
type Index struct {
	files Files
	name  string
	m     manifest

	final     offsetset.Set // as of the last Trim
	changed   bool          // since the manifest was written
	stored    bool          // the index may have files
	tidy      bool          // it has no files that the manifest does not name
	flushSize int           // the number of timers or key entries in memory from which Full reports true
}

// Keyed reports whether the index has key entries.
func (x *Index) Keyed() bool { return x.m.Keyed }

// End returns the offset below which all records have been examined.
func (x *Index) End() protocol.Offset { return x.m.End }

// Next returns the next record to examine, skipping those that are final.
func (x *Index) Next() protocol.Offset { return x.final.NextAbsent(x.m.End) }

// Step returns the subscription's step at the last Trim. The index must not be used with an older state.
func (x *Index) Step() protocol.Lease { return x.m.Step }

// Clock returns the latest time by which a message was judged, in Unix ms.
func (x *Index) Clock() int64 { return x.m.Clock }

// SkipTo records that the offsets below o need no entries.
func (x *Index) SkipTo(o protocol.Offset) { x.m.End = max(x.m.End, o) }

// AddPlain adds the records below o without examining them. With an empty pattern, they are ready, have the default
// priority and need no key entry. Otherwise they do not match the pattern, and the index suits no other.
func (x *Index) AddPlain(o protocol.Offset, pattern string) {
	x.m.End, x.m.Pattern, x.changed = o, pattern, true
	if pattern != "" {
		x.m.Version = filteredVersion
	}
}

// Suits reports whether the index has all that a subscription with a key pattern, or with none, needs.
func (x *Index) Suits(pattern string) bool { return x.m.Pattern == "" || x.m.Pattern == pattern }

// Add adds the message at an offset from End on, and returns its status at the time now, which was passed to Advance.
func (x *Index) Add(o protocol.Offset, key []byte, a attr.Attributes, now int64) (status Status) {
	x.m.End, x.changed = o+1, true
	if a.ExpiresAt != 0 && a.ExpiresAt <= now {
		x.m.Expired.Add(o)
		return Expired
	}
	if a.ExpiresAt != 0 {
		x.m.Timers.add(entry{uint64(a.ExpiresAt), uint64(o)<<1 | 1})
	}
	if a.DeliverAt > now {
		status = Scheduled
		x.m.Scheduled.Add(o)
		x.m.Timers.add(entry{uint64(a.DeliverAt), uint64(o) << 1})
	}
	if a.Priority != attr.DefaultPriority {
		x.m.Priorities[a.Priority].Add(o)
	}
	if x.m.Keyed && key != nil {
		x.m.Keys = append(x.m.Keys, entry{xxhash.Sum64(key), uint64(o) << 1})
	}
	return status
}

// Priority returns the priority of a message that is neither final nor expired.
func (x *Index) Priority(o protocol.Offset) uint8 {
	for p := range x.m.Priorities {
		if s := &x.m.Priorities[p]; !s.Empty() && s.Contains(o) {
			return uint8(p)
		}
	}
	return attr.DefaultPriority
}

// Classify returns those of the candidates that are ready, by priority, and those that have expired. The candidates
// must be below End.
func (x *Index) Classify(candidates offsetset.Set) (ready [Priorities]offsetset.Set, expired offsetset.Set) {
	// take removes the offsets of s from the candidates and returns them.
	take := func(s *offsetset.Set) (taken offsetset.Set) {
		if !s.Empty() {
			rest := candidates.Without(s)
			taken, candidates = candidates.Without(&rest), rest
		}
		return taken
	}
	expired = take(&x.m.Expired)
	take(&x.m.Scheduled)
	for p := range ready {
		ready[p] = take(&x.m.Priorities[p])
	}
	ready[attr.DefaultPriority] = candidates
	return ready, expired
}

// NotDue returns those of the candidates whose delivery time has not come.
func (x *Index) NotDue(candidates offsetset.Set) offsetset.Set {
	due := candidates.Without(&x.m.Scheduled)
	return candidates.Without(&due)
}

// Trim forgets the messages that are final in the committed state as of a step. The index keeps the set.
func (x *Index) Trim(step protocol.Lease, final offsetset.Set) {
	x.changed = x.changed || step != x.m.Step
	x.m.Step, x.final = step, final
	x.m.Scheduled, x.m.Expired = x.m.Scheduled.Without(&final), x.m.Expired.Without(&final)
	for p := range x.m.Priorities {
		x.m.Priorities[p] = x.m.Priorities[p].Without(&final)
	}
}
