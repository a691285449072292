package client

import (
	"cmp"
	"sync"
	"time"

	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Partitioner chooses the partition for a record that does not specify one. It must return a number from 0 to
// partitions-1, and must be safe for concurrent use.
type Partitioner func(r *Record, partitions int) int

// HashPartition places the keys of topics whose [TopicConfig.Partitioner] is [protocol.PartitionerFNV1a]. It computes
// the 64-bit FNV-1a hash of the key, XORs the upper half into the lower, and takes the result modulo the number of
// partitions. The protocol specification defines it, so that clients in all languages agree.
func HashPartition(key []byte, partitions int) int {
	return protocol.PartitionerFNV1a.Partition(key, partitions)
}

// Murmur2Partition returns the partition that Kafka's Java client chooses for a key. Producers use it on topics whose
// [TopicConfig.Partitioner] is [protocol.PartitionerMurmur2], which is the default.
func Murmur2Partition(key []byte, partitions int) int {
	return protocol.PartitionerMurmur2.Partition(key, partitions)
}

// keyPartitioner maps a key to a partition.
type keyPartitioner func(key []byte, partitions int) int

// keyPartitionerOf returns the function that a topic's producers must use. It fails for one that a later release has
// added, because any other would put keys in the wrong partitions.
func keyPartitionerOf(t *wire.TopicInfo) (keyPartitioner, error) {
	switch t.Config.Partitioner {
	case protocol.PartitionerFNV1a:
		return HashPartition, nil
	case protocol.PartitionerMurmur2:
		return Murmur2Partition, nil
	}
	return nil, protocol.Errorf(protocol.CodeUnsupported, "topic %q uses %v, which this client does not know: upgrade it", t.Name, t.Config.Partitioner)
}

// Records without a key go to one partition for a run of bytes, and then to the next. Short runs spread light traffic
// and brief bursts over all consumers. Long runs make large batches, which cost the brokers fewer writes and fsyncs.
const (
	minStickyBytes = 16 << 10
	maxStickyBytes = 1 << 20
	// stickyTime is how long a run lasts at the producer's recent rate. While records wait longer than that for their
	// acknowledgements anyway, a run lasts up to half of their latency.
	stickyTime = 10 * time.Millisecond
	// stickyRateWindow is the shortest time over which that rate is measured.
	stickyRateWindow = 250 * time.Millisecond
)

// stickyPartitioner chooses partitions for records without a key. The length of a run does not depend on its
// partition, so a slow partition gets no more than its share.
type stickyPartitioner struct {
	mu       sync.Mutex
	at       int
	step     int // bytes since the clock was last read
	run      int // bytes of the current run, without step
	runLimit int

	windowStart time.Time
	windowBytes int64
	// The lowest latencies of the current window and of the last one that had any. A slow partition does not raise them.
	windowLatency, latency time.Duration
}

func (s *stickyPartitioner) next(bytes, partitions int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.step += bytes + 1
	if s.step > minStickyBytes {
		s.measure(s.step)
		s.run, s.step = s.run+s.step, 0
		if s.run >= s.runLimit {
			s.at, s.run = s.at+1, 0
		}
	}
	return s.at % partitions
}

// acknowledged records the latency of a batch.
func (s *stickyPartitioner) acknowledged(latency time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.windowLatency = min(cmp.Or(s.windowLatency, latency), latency)
}

// measure counts published bytes, and sets runLimit at the end of each window. It is called with mu held.
func (s *stickyPartitioner) measure(bytes int) {
	s.windowBytes += int64(bytes)
	if elapsed := time.Since(s.windowStart); elapsed >= stickyRateWindow {
		s.latency, s.windowLatency = cmp.Or(s.windowLatency, s.latency), 0
		lasts := max(stickyTime, s.latency/2)
		s.runLimit = int(min(float64(s.windowBytes)*lasts.Seconds()/elapsed.Seconds(), maxStickyBytes))
		if elapsed > 4*stickyRateWindow { // the producer has paused
			s.runLimit = 0
		}
		s.windowStart, s.windowBytes = time.Now(), 0
	}
}
