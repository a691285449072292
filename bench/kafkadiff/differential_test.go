package kafkadiff

import (
	"maps"
	"regexp"
	"slices"
	"testing"

	"github.com/trunkline/trunkline/bench/differential"
)

var suite = differential.Suite{
	Peer: "Kafka", Target: "kafka-diff", Verbs: slices.Collect(maps.Keys(verbs)), Generate: Generate,
	// Both brokers remove empty groups at times of their own.
	Racy: regexp.MustCompile(`Group|Heartbeat|OffsetCommit|OffsetDelete`),
}

func TestDifferential(t *testing.T) {
	suite.Run(t, func() differential.Pair { return startBrokers(t) })
}
