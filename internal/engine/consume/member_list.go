package consume

import (
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// subscriptionKey identifies a subscription across all partitions of its topic.
type subscriptionKey struct {
	topic        protocol.TopicID
	subscription string
}

// memberList holds the consumers of a subscription that have joined this broker. Each is a candidate for every
// partition of the topic that is led here, and the groups of those partitions share the list.
type memberList struct {
	key    subscriptionKey
	groups int // that use it; guarded by Manager.mu

	mu     sync.Mutex // after group.mu, before Consumer.mu; guards everything below
	joined map[string]*Consumer
	names  []string // of joined, in order; replaced at each change, so that everybody may keep it
}

// concurrentJoinWindow is how long after a join another process with the same name and a lower instance counts as the
// older one. Processes that start together reach the brokers in different orders, and each would otherwise be fenced
// somewhere.
const concurrentJoinWindow = 5 * time.Second

// add adds c, replacing an older stream of the same consumer or another process with the same name. If c is rejoining
// (again), the other process has replaced it and stays. The loser is fenced permanently, or the two would replace each
// other for ever.
func (r *memberList) add(c *Consumer, again bool, most int) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	old := r.joined[c.name]
	other := old != nil && old.instance != c.instance && old.instance != 0 && c.instance != 0
	if old != nil && !other {
		c.joinedAt = old.joinedAt
	}
	switch {
	case other && (again || c.instance < old.instance && time.Since(old.joinedAt) < concurrentJoinWindow):
		return errFenced(c.name)
	case other:
		old.End(errFenced(c.name))
	case old != nil:
		old.End(errTakenOver(c.name))
	case len(r.joined) >= most:
		return protocol.Errorf(protocol.CodeLimitExceeded, "the subscription has %d consumers already, the maximum", len(r.joined))
	default:
		i, _ := slices.BinarySearch(r.names, c.name)
		r.names = slices.Insert(slices.Clone(r.names), i, c.name)
	}
	r.joined[c.name] = c
	return nil
}

// remove takes c out. It reports false if a newer stream has its place.
func (r *memberList) remove(c *Consumer) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.joined[c.name] != c {
		return false
	}
	delete(r.joined, c.name)
	i, _ := slices.BinarySearch(r.names, c.name)
	r.names = slices.Delete(slices.Clone(r.names), i, i+1)
	return true
}

// sortedNames returns the names of the members. The caller must not modify the result.
func (r *memberList) sortedNames() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.names
}

func (r *memberList) empty() bool { return len(r.sortedNames()) == 0 }

// requestStream asks a member to open its stream to a partition.
func (r *memberList) requestStream(name string, p protocol.Partition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.joined[name]; c != nil {
		c.sendShare(wire.Share{Partitions: []protocol.Partition{p}})
	}
}

// announceCursor reports that the subscription has a cursor on a partition to the members that asked for this, or just
// to only if it is not nil.
func (r *memberList) announceCursor(p protocol.Partition, only *Consumer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.joined {
		if c.wantsCursors && (only == nil || only == c) {
			c.sendShare(wire.Share{Positioned: []protocol.Partition{p}})
		}
	}
}

// endAll ends all membership streams.
func (r *memberList) endAll(err *protocol.Error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.joined {
		c.End(err)
	}
	clear(r.joined)
	r.names = nil
}

func errFenced(consumer string) *protocol.Error {
	return protocol.Errorf(protocol.CodeConsumerFenced, "another process has joined the subscription as consumer %q", consumer)
}

func errTakenOver(consumer string) *protocol.Error {
	return protocol.Errorf(protocol.CodeStaleActivation, "a newer stream of consumer %q took over", consumer)
}
