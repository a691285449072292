package backend

import (
	"slices"
	"strings"

	"github.com/trunkline/trunkline/broker/internal/peer/routing"
	"github.com/trunkline/trunkline/protocol"
	"github.com/trunkline/trunkline/protocol/wire"
)

// Listeners may not import package routing, so this file has the names that they need of it.

type (
	// Ack is the outcome of an append.
	Ack = routing.Ack
	// LeaderChanges is a subscription to the changes of leaders.
	LeaderChanges = routing.LeaderChanges
	// Partition is one replica on this broker, as readers see it.
	Partition = routing.Partition
)

// AsError converts err for a client.
func AsError(err error) *protocol.Error { return routing.AsError(err) }

// FindTopic searches topics, which are sorted by name. It returns nil if none has the name.
func FindTopic(topics []wire.TopicInfo, name string) *wire.TopicInfo {
	i, ok := slices.BinarySearchFunc(topics, name, func(t wire.TopicInfo, n string) int { return strings.Compare(t.Name, n) })
	if !ok {
		return nil
	}
	return &topics[i]
}
