package broker

import (
	"fmt"
	"slices"
	"time"

	"github.com/trunkline/trunkline/internal/wait"
	"github.com/trunkline/trunkline/protocol"
)

const (
	// foundersWithin is how long a new cluster that has a majority waits for its other founders.
	foundersWithin = 5 * time.Second
	foundersLook   = 10 * time.Millisecond
)

// awaitFounders keeps clients out of a new cluster until they would be told of all its founders. Programs and the tool choose the number of replicas
// by the brokers that they see, and a topic that got two of three stops with the first broker that dies.
func (b *Broker) awaitFounders() {
	for since := time.Now(); len(b.untoldFounders()) > 0 && time.Since(since) < foundersWithin; {
		if !wait.For(b.ctx, foundersLook) {
			return
		}
		if !b.formed.Load() {
			since = time.Now()
		}
	}
	b.gathering.Store(false)
}

// untoldFounders returns the founders that a client would not be told of now.
func (b *Broker) untoldFounders() []protocol.BrokerID {
	return slices.DeleteFunc(slices.Clone(b.dir.id.Founders), b.server.TellsOf)
}

// gathered returns nil when awaitFounders is over, and before that whom it waits for.
func (b *Broker) gathered() error {
	if !b.gathering.Load() {
		return nil
	}
	switch missing := b.untoldFounders(); {
	case len(missing) == 0:
		return nil
	case !b.formed.Load(): // those that run are missing too, and no time ends that
		return fmt.Errorf("this broker is in no cluster yet: bring up a majority of its founders %v, their /readyz says what they wait for",
			b.dir.id.Founders)
	default:
		return fmt.Errorf("the cluster is being founded and waits for brokers %v", missing)
	}
}
