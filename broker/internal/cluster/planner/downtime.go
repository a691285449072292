package planner

import (
	"sync"
	"time"

	"github.com/trunkline/trunkline/broker/internal/cluster/meta"
	"github.com/trunkline/trunkline/protocol"
)

// downtimes tells how long brokers have been gone. A broker that crashes at every start is alive for a moment again and again: such a life does
// not end its absence, only one that lasts settled does. Each broker has its own, so that a new leader of the metadata knows them too. One entry
// for each broker that is gone or came back lately. Safe for concurrent use.
type downtimes struct {
	settled time.Duration

	mu sync.Mutex
	of map[protocol.BrokerID]*downtime // guarded by mu
}

type downtime struct {
	since time.Time // when it was lost
	back  time.Time // since when it has been alive again, zero: it is not
}

// settledPart is which part of Limits.RepairAfter a broker has to live for its absence to be over: who is restarted a few times for
// maintenance does not lose its replicas.
const settledPart = 4

func newDowntimes(l Limits) *downtimes {
	return &downtimes{settled: l.RepairAfter / settledPart, of: make(map[protocol.BrokerID]*downtime)}
}

// observe takes in which brokers are alive at now. One that is only not heard here (see Facts.DeadFor) changes nothing.
func (a *downtimes) observe(now time.Time, brokers []meta.Broker, deadFor func(protocol.BrokerID) time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	next := make(map[protocol.BrokerID]*downtime)
	for _, b := range brokers {
		dead, gone := deadFor(b.ID), a.of[b.ID]
		switch {
		case dead > unheard && gone == nil:
			gone = &downtime{since: now.Add(-dead)}
		case dead > unheard:
			gone.back = time.Time{}
		case dead == 0 && gone != nil && gone.back.IsZero():
			gone.back = now
		case dead == 0 && gone != nil && now.Sub(gone.back) >= a.settled:
			gone = nil
		}
		if gone != nil {
			next[b.ID] = gone
		}
	}
	a.of = next
}

// unheard is what Facts.DeadFor tells of a broker that is only not heard here.
const unheard = time.Nanosecond

// length returns how long a broker has been gone at now, short lives included, 0 if it is not.
func (a *downtimes) length(b protocol.BrokerID, now time.Time) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if gone := a.of[b]; gone != nil {
		return now.Sub(gone.since)
	}
	return 0
}
