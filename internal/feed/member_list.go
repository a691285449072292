package feed

import (
	"slices"
	"sync"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// subscriptionKey names a subscription on all partitions of its topic.
type subscriptionKey struct {
	topic        protocol.TopicID
	subscription string
}

// memberList holds the consumers of a subscription that joined this broker: each is a candidate for every partition of the
// topic that is led here. The groups of these partitions share it.
type memberList struct {
	key    subscriptionKey
	groups int // that use it; guarded by Manager.mu

	mu     sync.Mutex // after group.mu, before Consumer.mu; guards everything below
	joined map[string]*Consumer
	names  []string // of joined, in order; replaced at each change, so that everybody may keep it
}

// concurrentJoinWindow is how long after a consumer has joined another one of its name, whose instance is lower, is the older of the two: processes that start
// together reach the brokers in different orders, and each would lose its place somewhere.
const concurrentJoinWindow = 5 * time.Second

// add takes c in, in place of an older stream of the same consumer, or of another process with its name. That one has c's place already if c was
// there before: again. Who loses its place is told for good, or they would take it from each other for ever.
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

// sortedNames returns the names of the members, in order. The caller must not change them.
func (r *memberList) sortedNames() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.names
}

func (r *memberList) empty() bool { return len(r.sortedNames()) == 0 }

// requestStream asks a member for its stream to a partition.
func (r *memberList) requestStream(name string, p protocol.Partition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.joined[name]; c != nil {
		c.sendShare(wire.Share{Partitions: []protocol.Partition{p}})
	}
}

// announceCursor tells a member, or all of them if that is nil, that the subscription has a cursor on a partition, if it wants to know.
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
