package client

import "sync"

// Partitioner chooses the partition for a record that does not specify one. It must return a number from 0 to
// partitions-1, and must be safe for concurrent use.
type Partitioner func(r *Record, partitions int) int

// stickyBytes is how many bytes of unkeyed records go to one partition before switching to the next. It is large enough
// to fill a packet train and small enough to spread a trickle.
const stickyBytes = 16 << 10

// HashPartition is the default partitioner for records with a key. It computes the 64-bit FNV-1a hash of the key, XORs
// the upper half into the lower, and takes the result modulo the number of partitions. The protocol specification
// defines it, so that clients in all languages agree.
func HashPartition(key []byte, partitions int) int {
	h := uint64(14695981039346656037)
	for _, c := range key {
		h ^= uint64(c)
		h *= 1099511628211
	}
	h ^= h >> 32
	return int(h % uint64(partitions))
}

// stickyPartitioner chooses partitions for records without a key.
type stickyPartitioner struct {
	mu   sync.Mutex
	at   int
	used int
}

func (s *stickyPartitioner) next(bytes, partitions int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.used += bytes + 1; s.used > stickyBytes {
		s.at, s.used = s.at+1, 0
	}
	return s.at % partitions
}
