package kafka

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline/trunkline/broker/internal/backend"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// defaultRecordsTimeout applies to a request about partitions that has no timeout of its own.
	defaultRecordsTimeout = 30 * time.Second
	// maxThrottle bounds the throttle time. A client is silent for that long even if its quota is raised meanwhile.
	maxThrottle = 10 * time.Second
	// maxConcurrentPartitions bounds the partitions of one request that wait for Raft at the same time.
	maxConcurrentPartitions = 64
)

func recordsTimeout(millis int32) time.Duration {
	if millis <= 0 {
		return defaultRecordsTimeout
	}
	return time.Duration(millis) * time.Millisecond
}

func throttleMillis(pause time.Duration) int32 { return int32(min(pause, maxThrottle).Milliseconds()) }

// openTopic calls open for a topic that a request identifies by its name or, in later versions, by its UUID.
func openTopic[T any](s *Server, name string, uuid [16]byte, byUUID bool, open func(backend.TopicRef) (*T, error)) (backend.TopicRef, *T, error) {
	ref := backend.TopicRef{Name: name}
	if byUUID {
		ref.ID, _ = s.topicID(uuid) // a foreign UUID leaves neither an ID nor a name
	}
	topic, err := open(ref)
	if byUUID && errors.Is(err, protocol.ErrTopicNotFound) {
		err = kerr.UnknownTopicID
	}
	return ref, topic, err
}

func leaderEpoch(epoch protocol.Epoch) int32 {
	if epoch == 0 {
		return -1
	}
	return int32(min(epoch, math.MaxInt32))
}

// checkLeaderEpoch compares the epoch in which a client believes a partition to be with the current one (KIP-320).
func checkLeaderEpoch(believed int32, current protocol.Epoch) error {
	switch {
	case believed < 0 || believed == leaderEpoch(current):
		return nil
	case believed < leaderEpoch(current):
		return kerr.FencedLeaderEpoch
	}
	return kerr.UnknownLeaderEpoch
}

// redirector names the leaders of the partitions that one response refuses, so that the client needs no metadata to
// try again (KIP-951). Clients that are too old for that still gain from its wait: their next request for metadata
// finds the successor.
type redirector struct {
	c         *conn
	deadline  time.Time // for the wait for successors
	endpoints []kmsg.MetadataResponseBroker
}

// leader returns the leader and its epoch if code means that the client has the wrong one. Otherwise both are -1.
func (r *redirector) leader(topic backend.TopicRef, partition int32, code int16) (id, epoch int32) {
	if code != kerr.NotLeaderForPartition.Code && code != kerr.FencedLeaderEpoch.Code {
		return -1, -1
	}
	l, err := r.c.principal.AwaitLeader(r.c.ctx, topic, protocol.Partition(partition), r.deadline)
	if err != nil {
		return -1, -1
	}
	node, ok := brokerNode(r.c.port.Advertise(l.Broker))
	if !ok {
		return -1, -1
	}
	if !slices.ContainsFunc(r.endpoints, func(e kmsg.MetadataResponseBroker) bool { return e.NodeID == node.NodeID }) {
		r.endpoints = append(r.endpoints, node)
	}
	return node.NodeID, leaderEpoch(l.Epoch)
}

// confirmedOffsets returns the offsets of a partition as of a Raft read, if the client has the right leader epoch.
func confirmedOffsets(ctx context.Context, topic *backend.TopicOffsets, partition, believedEpoch int32) (*backend.PartitionOffsets, error) {
	o, err := topic.Partition(ctx, protocol.Partition(partition))
	if err != nil {
		return nil, err
	}
	return o, checkLeaderEpoch(believedEpoch, o.Epoch)
}
