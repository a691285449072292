package membership

import (
	"time"

	"github.com/trunkline/trunkline/bench/chaos/fault"
	"github.com/trunkline/trunkline/bench/chaos/network"
)

const (
	// drainRounds is how often each broker is drained.
	drainRounds = 3
	// drainDelay is what each direction between two brokers takes meanwhile, about as long as between data centres of one region.
	drainDelay = 5 * time.Millisecond
)

// drainKind drains all brokers, one after the other, while a commit takes a round trip of some milliseconds: consumers that commit record by
// record leave no moment in which nothing is pending, and a hand-over must not wait for one.
//
// Counts are those of rolling and of the fronts.
var drainKind = fault.Kind{Name: "drain", Traits: fault.Proxies, New: func(s *fault.Stage) fault.Fault {
	return fault.During{Outer: network.Far(s, "drain", drainDelay), Inner: newRolling(s, "drain", drainRounds, false)}
}}
