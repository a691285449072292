package consume

import (
	"container/heap"
	"hash/fnv"
	"io"
	"slices"
	"sync"

	"github.com/trunkline/trunkline/protocol"
)

// Assign returns for each partition of a topic the index of the consumer, in consumers, that should have it.
// consumers are distinct names in ascending order; with none, Assign returns nil.
//
// Every (partition, consumer) pair has a score that depends on nothing else, so that pairs which can stay
// together do when consumers come and go. The pairs are taken in the order of their scores, each one if its
// partition is still free and its consumer may have another: every consumer may have floor(P/C) partitions and
// P mod C of them one more. The result is therefore even within one partition and the same on every broker.
//
// The cost is that of the scores, O(PC), and a little more; callers keep results (assignCache).
func Assign(topic protocol.TopicID, subscription string, partitions int, consumers []string) []int {
	if len(consumers) == 0 || partitions <= 0 {
		return nil
	}
	a := assigner{
		seeds: seeds(topic, subscription, consumers), load: make([]int, len(consumers)),
		base: partitions / len(consumers), extras: partitions % len(consumers), pairs: make([]pair, partitions),
	}
	for p := range a.pairs {
		a.pairs[p] = a.best(p)
	}
	heap.Init(&a)
	owner := make([]int, partitions)
	for a.Len() > 0 {
		top := a.pairs[0]
		if a.full(top.consumer) {
			a.pairs[0] = a.best(top.partition)
			heap.Fix(&a, 0)
			continue
		}
		if a.load[top.consumer] == a.base {
			a.extras--
		}
		a.load[top.consumer]++
		owner[top.partition] = top.consumer
		heap.Pop(&a)
	}
	return owner
}

// assigner is a heap of the unassigned partitions, each with its best pair, ordered by score. A consumer that is full
// stays full, so the top pair is assigned next unless its consumer has filled up meanwhile.
type assigner struct {
	seeds        []uint64 // of the consumers
	load         []int    // partitions that each consumer has
	base, extras int      // all may have base partitions, so many may have one more
	pairs        []pair
}

type pair struct {
	score               uint64
	partition, consumer int
}

func (a *assigner) full(consumer int) bool {
	return a.load[consumer] > a.base || a.load[consumer] == a.base && a.extras == 0
}

// best returns the best pair of a partition with a consumer that is not full, the first one of equals.
func (a *assigner) best(partition int) pair {
	b := pair{partition: partition, consumer: -1}
	for c, seed := range a.seeds {
		if score := mix(seed + uint64(partition)); (score > b.score || b.consumer < 0) && !a.full(c) {
			b.score, b.consumer = score, c
		}
	}
	return b
}

func (a *assigner) Len() int { return len(a.pairs) }
func (a *assigner) Less(i, j int) bool {
	x, y := &a.pairs[i], &a.pairs[j]
	return x.score > y.score || x.score == y.score && x.partition < y.partition
}
func (a *assigner) Swap(i, j int) { a.pairs[i], a.pairs[j] = a.pairs[j], a.pairs[i] }
func (a *assigner) Push(x any)    { a.pairs = append(a.pairs, x.(pair)) }
func (a *assigner) Pop() any {
	last := a.pairs[len(a.pairs)-1]
	a.pairs = a.pairs[:len(a.pairs)-1]
	return last
}

// seeds returns for each consumer what its scores are made of.
func seeds(topic protocol.TopicID, subscription string, consumers []string) []uint64 {
	seed := fnv.New64a()
	io.WriteString(seed, subscription) //nolint:errcheck // a hash does not fail
	common := mix(seed.Sum64() ^ mix(uint64(topic)))
	out := make([]uint64, len(consumers))
	for c, name := range consumers {
		h := fnv.New64a()
		io.WriteString(h, name) //nolint:errcheck // a hash does not fail
		out[c] = mix(h.Sum64() ^ common)
	}
	return out
}

// mix is the finalizer of splitmix64: every bit of x moves about half of the bits of the result.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// assignCacheSize is how many assignments are remembered. The partitions of a subscription see the same
// consumers but for moments, so a few per subscription that is changing are enough.
const assignCacheSize = 64

// assignCache remembers results of Assign, so that the partitions of a topic on this broker share one.
type assignCache struct {
	mu      sync.Mutex
	entries []assignEntry // newest last; at most assignCacheSize; guarded by mu
}

type assignEntry struct {
	topic        protocol.TopicID
	subscription string
	consumers    []string
	owner        []int
}

// owner returns the name of the consumer that should have tp.
func (c *assignCache) owner(
	tp protocol.TopicPartition, subscription string, partitions int, consumers []string,
) string {
	// A partition that the metadata here does not count yet is as good as counted.
	partitions = max(partitions, int(tp.Partition)+1)
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.entries, func(e assignEntry) bool {
		return e.topic == tp.Topic && e.subscription == subscription && len(e.owner) == partitions &&
			slices.Equal(e.consumers, consumers)
	})
	var e assignEntry
	if i >= 0 {
		e = c.entries[i]
		c.entries = slices.Delete(c.entries, i, i+1)
	} else {
		e = assignEntry{tp.Topic, subscription, slices.Clone(consumers),
			Assign(tp.Topic, subscription, partitions, consumers)}
		if len(c.entries) == assignCacheSize {
			c.entries = slices.Delete(c.entries, 0, 1)
		}
	}
	c.entries = append(c.entries, e)
	return consumers[e.owner[tp.Partition]]
}
