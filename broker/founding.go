package broker

import (
	"errors"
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
	im := b.meta.Image()
	return slices.DeleteFunc(slices.Clone(b.dir.id.Founders), func(id protocol.BrokerID) bool { return b.server.Advertises(id) || im.Retired(id) })
}

// foundersToCheck is what a broker that founds a cluster with others has them compare with their own. Raft takes the first members on trust: with
// different ones, brokers would count different majorities.
func (b *Broker) foundersToCheck() string {
	if !b.founds || len(b.dir.id.Founders) == 1 {
		return ""
	}
	return foundersText(b.dir.id.Founders)
}

func foundersText(ids []protocol.BrokerID) string {
	return fmt.Sprint(slices.Sorted(slices.Values(ids)))
}

// gathered returns nil once a new cluster lets clients in, and before that what it waits for. Access control takes all founders, however long.
func (b *Broker) gathered() error {
	governs := b.toGovern.Load() && !b.meta.Image().Access.On
	if !governs && !b.gathering.Load() {
		return nil
	}
	switch missing := b.untoldFounders(); {
	case len(missing) == 0 && governs:
		return errors.New("the cluster is being founded, and access control is not on yet")
	case len(missing) == 0:
		return nil
	case !b.formed.Load(): // those that run are missing too, and no time ends that
		return fmt.Errorf("this broker is in no cluster yet: bring up a majority of its founders %v, their /readyz says what they wait for",
			b.dir.id.Founders)
	case governs:
		return fmt.Errorf("the cluster is being founded with access control, which takes all founders once: start brokers %v", missing)
	default:
		return fmt.Errorf("the cluster is being founded and waits for brokers %v", missing)
	}
}
