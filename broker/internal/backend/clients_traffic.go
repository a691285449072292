package backend

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline/trunkline/protocol"
)

const (
	// recentUse is how long a partition counts as used by a client that has no streams.
	recentUse = time.Minute
	// maxRecentPartitions bounds a recentPartitions. Further partitions are not counted.
	maxRecentPartitions = 4096
)

// ClientTraffic counts the bytes of one connection for the list of clients. A listener adds only what it relays.
type ClientTraffic struct {
	Published, Delivered atomic.Uint64

	written, read recentPartitions
}

// recentPartitions holds the partitions that a connection's requests have named.
type recentPartitions struct {
	mu   sync.Mutex
	used map[protocol.TopicPartition]time.Time
}

func (r *recentPartitions) note(tp protocol.TopicPartition, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.used == nil {
		r.used = map[protocol.TopicPartition]time.Time{}
	}
	if len(r.used) < maxRecentPartitions || !r.used[tp].IsZero() {
		r.used[tp] = now
	}
}

// count forgets the partitions that have not been used recently, and counts the others.
func (r *recentPartitions) count() uint32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.used, func(_ protocol.TopicPartition, at time.Time) bool { return time.Since(at) > recentUse })
	return uint32(len(r.used))
}

func (p *Principal) protocolName() string {
	switch {
	case p.kafka:
		return "kafka"
	case p.mqtt.Load():
		return "mqtt"
	}
	return "native"
}
